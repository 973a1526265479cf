//! Whose fault a finding is. `tests/matrix` includes this file to make `docs/errors.md`.

use serde::Serialize;

/// The party to look at first. Scripts depend on its name in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Party {
    /// Its handlers, messages and settings, and what its operators have done.
    Application,
    /// Its limits, its runtime and its machine.
    Client,
    Network,
    /// Also a proxy in front of one.
    Broker,
    NameServer,
    Unknown,
}

impl Party {
    pub(crate) const fn in_words(self) -> &'static str {
        match self {
            Self::Application => "the application",
            Self::Client => "this client",
            Self::Network => "the network",
            Self::Broker => "a broker",
            Self::NameServer => "a name server",
            Self::Unknown => "unknown",
        }
    }
}
