//! Telling Apache's proxy that a producer group has transactions in a topic.
//!
//! The proxy registers a producer group at the brokers only after it has seen a half message of the group,
//! and forgets that when the last producer of the group disconnects (`ClusterTransactionService`). Until then
//! no check reaches the group. The proxy records a half message before it looks for the name of the broker,
//! and forwards no send that lacks that name (`SendMessageActivity`).

use std::borrow::Cow;

use bytes::Bytes;
use rocketmq_transport::{Fields, Header, Request};

use crate::{
    message::properties,
    protocol::{
        code,
        route::{DEFAULT_TOPIC, DEFAULT_TOPIC_QUEUES},
    },
};

/// The header of a half message without a broker and without a body. The proxy always refuses it, and no
/// broker would store it.
#[derive(Debug)]
pub(crate) struct AnnounceTransactions<'a> {
    pub(crate) group: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
}

impl AnnounceTransactions<'_> {
    pub(crate) fn request(&self) -> Request<'_> {
        Request { code: code::SEND_MESSAGE_V2, header: self, body: Bytes::new() }
    }
}

/// The names are those of `SendMessageRequestHeaderV2`.
impl Header for AnnounceTransactions<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        let mut encoded = String::new();
        properties::push(&mut encoded, properties::HALF_MESSAGE, ["true"]);
        fields.str("a", &self.group);
        fields.str("b", &self.topic);
        fields.str("c", DEFAULT_TOPIC);
        fields.int("d", DEFAULT_TOPIC_QUEUES.into());
        // The queue, the two flags, the time and the number of retries.
        ["e", "f", "g", "h", "j"].into_iter().for_each(|name| fields.int(name, 0));
        fields.str("i", &encoded);
        // Version 5.2.0 fails without the unit mode and the flag of a batch.
        ["k", "m"].into_iter().for_each(|name| fields.bool(name, false));
    }
}
