//! Why a client, a producer or a consumer cannot be built.

use std::path::PathBuf;

#[cfg(feature = "tls")]
use rocketmq_transport::TlsConfigError;
use rocketmq_transport::{ConfigError, PeerError};

use crate::{address::AddressMapError, message::MessageError};

/// Why a client, a producer or a consumer cannot be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The group is empty or blank.
    #[error("the producer group is blank")]
    GroupBlank,
    /// The group is longer than brokers accept.
    #[error("the producer group has {length} characters, at most {MAX_GROUP} are allowed")]
    GroupTooLong {
        /// Its length in characters.
        length: usize,
    },
    /// The group contains a character that is not allowed.
    #[error("the producer group holds {character:?}; letters, digits, %, |, _ and - are allowed")]
    GroupCharacter {
        /// The first such character.
        character: char,
    },
    /// The group is the reserved one.
    #[error("the producer group {DEFAULT_GROUP} is reserved")]
    GroupReserved,
    /// The consumer group is the reserved one.
    #[error("the consumer group {DEFAULT_CONSUMER_GROUP} is reserved")]
    ConsumerGroupReserved,
    /// The name of the consumer group is invalid.
    #[error("the consumer group is invalid: it has 1 to 255 letters, digits, %, |, _ and -")]
    ConsumerGroup,
    /// The client has another consumer of the group that selects other messages of the topic, or receives them in another order.
    #[error(
        "the client has a consumer of the group with another filter or order for the topic: all must have the same"
    )]
    ConsumerGroupInUse,
    /// No name server is set.
    #[error("no name server is given")]
    NoNameServer,
    /// The address of a name server is invalid.
    #[error("a name server cannot be used: {0}")]
    NameServer(PeerError),
    /// The environment does not have the variable with the name servers.
    #[error("the environment variable {0} is not set")]
    NoVariable(&'static str),
    /// The URL of the name servers is invalid. The text is the reason; the URL is not in it, because it may contain a secret.
    #[cfg(feature = "http-discovery")]
    #[error("the URL of the name servers cannot be used: {0}")]
    NameServerUrl(Box<str>),
    /// An entry of the address map is invalid.
    #[error(transparent)]
    AddressMap(AddressMapError),
    /// A topic for [`Producer::start`](crate::Producer::start) is invalid.
    #[error("a topic cannot be used: {0}")]
    Topic(MessageError),
    /// A setting is out of range.
    #[error("{setting} {reason}")]
    Setting {
        /// The name of the setting.
        setting: &'static str,
        /// The range.
        reason: &'static str,
    },
    /// A setting of the transport is out of range.
    #[error(transparent)]
    Transport(#[from] ConfigError),
    /// The settings of TLS cannot be used. The error names the file.
    #[cfg(feature = "tls")]
    #[error("TLS cannot be used: {0}")]
    Tls(TlsConfigError),
    /// A setting of the connections is set on a producer of an existing [`Client`](crate::Client). Set it on the
    /// client's builder.
    #[error("{setting} is a setting of the client, which exists already")]
    ClientSetting {
        /// The name of the setting.
        setting: &'static str,
    },
    /// The client has a [`GroupConsumer`](crate::GroupConsumer) and another consumer of the same group. Brokers know one member per connection.
    #[error("a GroupConsumer must be the only consumer of its group in a client: use another client")]
    GroupMemberExists,
    /// The file with the offsets of a broadcasting consumer cannot be used. It was not changed.
    #[error("the offsets file {} cannot be used: {reason}", path.display())]
    #[non_exhaustive]
    OffsetFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: Box<str>,
    },
}

impl BuildError {
    /// The stable identifier of the failure: `RMQ-C15`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C15"
    }
}

/// The maximum length of a group (`Validators`).
pub(crate) const MAX_GROUP: usize = 120;
/// The groups that stand for none (`MixAll`).
pub(crate) const DEFAULT_GROUP: &str = "DEFAULT_PRODUCER";
pub(crate) const DEFAULT_CONSUMER_GROUP: &str = "DEFAULT_CONSUMER";
