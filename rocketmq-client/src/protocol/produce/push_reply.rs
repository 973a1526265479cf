//! The request with which a broker pushes a reply to the requesting client. Its body is the reply's body.

use std::{
    borrow::Cow,
    net::{Ipv4Addr, SocketAddr},
};

use rocketmq_transport::{Command, FieldError, Fields, Header};

use super::send::{SendRequest, V1};
use crate::protocol::operation::DecodeHeader;

/// The header of the request (`ReplyMessageRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PushReply<'a> {
    /// The header with which the reply was sent.
    pub(crate) sent: SendRequest<'a>,
    /// The address of the client that has replied.
    pub(crate) born_host: SocketAddr,
    /// The address of the broker.
    pub(crate) store_host: SocketAddr,
    /// Milliseconds since the Unix epoch, by the clock of the broker.
    pub(crate) store_timestamp: i64,
}

impl DecodeHeader for PushReply<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [born_host, store_host, store_timestamp] =
            command.select(["bornHost", "storeHost", "storeTimestamp"]);
        Ok(Self {
            sent: SendRequest::decode(command)?,
            born_host: host(born_host.into_value()),
            store_host: host(store_host.into_value()),
            store_timestamp: store_timestamp.parse()?.unwrap_or_default(),
        })
    }
}

impl Header for PushReply<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        self.sent.write_as(&V1, fields);
        fields.str("bornHost", &self.born_host.to_string());
        fields.str("storeHost", &self.store_host.to_string());
        fields.int("storeTimestamp", self.store_timestamp);
    }
}

/// The topic for the replies to requests that a broker of `cluster` has stored (`MixAll.getReplyTopic`). Each
/// broker of the cluster has it.
pub(crate) fn reply_topic(cluster: &str) -> String {
    format!("{cluster}_REPLY_TOPIC")
}

/// Reads an address, which brokers write as `name/1.2.3.4:5`, with or without the name and the slash. Nothing
/// depends on it, so an unparsable value becomes the unspecified address.
fn host(text: Option<Cow<'_, str>>) -> SocketAddr {
    let address = text.as_deref().and_then(|text| text.rsplit('/').next()?.parse().ok());
    address.unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, 0).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_are_read_as_brokers_of_each_version_write_them() {
        let expected = SocketAddr::from(([10, 0, 0, 1], 10911));
        for text in ["10.0.0.1:10911", "/10.0.0.1:10911", "broker.example/10.0.0.1:10911"] {
            assert_eq!(host(Some(text.into())), expected, "{text}");
        }
        assert_eq!(host(Some("/[0:0:0:0:0:0:0:1]:9".into())), "[::1]:9".parse().unwrap());
        for text in [None, Some("broker.example/<unresolved>:9".into())] {
            assert!(host(text).ip().is_unspecified());
        }
    }
}
