//! Whose fault a finding is. `tests/matrix` generates `docs/errors.md` from this module.

use serde::{Serialize, Serializer, ser::SerializeMap as _};

/// The party to look at first, or those that a log cannot tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// The application's handlers, messages and settings, or an action by its operators.
    Application,
    /// The client's limits, runtime or host.
    Client,
    Network,
    /// A broker, or a proxy in front of it.
    Broker,
    NameServer,
    /// A TLS certificate of either side.
    Certificate,
    ApplicationOrBroker,
    ApplicationNameServerOrBroker,
    ApplicationOrNetwork,
    BrokerOrNetwork,
    NetworkOrBroker,
    NameServerOrNetwork,
    Unknown,
}

impl Party {
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Application => "the application",
            Self::Client => "this client",
            Self::Network => "the network",
            Self::Broker => "a broker",
            Self::NameServer => "a name server",
            Self::Certificate => "a certificate",
            Self::ApplicationOrBroker => "the application or a broker",
            Self::ApplicationNameServerOrBroker => "the application, a name server or a broker",
            Self::ApplicationOrNetwork => "the application or the network",
            Self::BrokerOrNetwork => "a broker or the network",
            Self::NetworkOrBroker => "the network or a broker",
            Self::NameServerOrNetwork => "a name server or the network",
            Self::Unknown => "unknown",
        }
    }

    /// The names in JSON, which scripts depend on.
    const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Application => &["application"],
            Self::Client => &["client"],
            Self::Network => &["network"],
            Self::Broker => &["broker"],
            Self::NameServer => &["name-server"],
            Self::Certificate => &["certificate"],
            Self::ApplicationOrBroker => &["application", "broker"],
            Self::ApplicationNameServerOrBroker => &["application", "name-server", "broker"],
            Self::ApplicationOrNetwork => &["application", "network"],
            Self::BrokerOrNetwork => &["broker", "network"],
            Self::NetworkOrBroker => &["network", "broker"],
            Self::NameServerOrNetwork => &["name-server", "network"],
            Self::Unknown => &["unknown"],
        }
    }
}

/// Two fields for `#[serde(flatten)]`: `parties` lists all names, and `party` is the first of them.
impl Serialize for Party {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(Some(2))?;
        fields.serialize_entry("party", self.names()[0])?;
        fields.serialize_entry("parties", self.names())?;
        fields.end()
    }
}
