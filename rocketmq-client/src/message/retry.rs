//! What the properties of a retry say about its origin.
//!
//! The POP group `billing` on the topic `orders` and the members of the group `billing_orders` share the
//! topic `%RETRY%billing_orders`. Each group has its own offsets there, so it can pass over the retries of
//! the other. Every broker with POP adds `1ST_POP_TIME` to a POP retry (`PopReviveService`,
//! `PopConsumerService`), and a member's retry always gets `RETRY_TOPIC`. Both keep all earlier properties,
//! so a retry that has both, or neither, may belong to either group.
//!
//! All names of groups and topics here include the namespace.

use super::{
    namespace::Namespace,
    properties::{FIRST_POP_TIME, RETRY_TOPIC},
    queue::RETRY_PREFIX,
    received::ReceivedMessage,
};

/// The topic to which a retry or a dead letter of `group` was first sent.
pub(crate) fn original_topic<'a>(message: &'a ReceivedMessage, group: &str) -> &'a str {
    let topic = message.property(RETRY_TOPIC).unwrap_or(message.topic());
    // After a POP retry, the broker records the retry topic.
    let retried = || topic.strip_prefix(RETRY_PREFIX)?.strip_prefix(group)?.strip_prefix(['_', '+']);
    retried().unwrap_or(topic)
}

/// Whether a message in `%RETRY%<group>` is a POP retry of another group.
pub(crate) fn is_foreign_to_members(retry: &ReceivedMessage, group: &str) -> bool {
    group.contains('_') && retry.property(FIRST_POP_TIME).is_some() && retry.property(RETRY_TOPIC).is_none()
}

/// Whether a message in `%RETRY%<group>_<topic>` is a retry of the members of another group.
///
/// A dead letter that is resent to POP looks like a member's retry, but always names `topic`.
pub(crate) fn is_foreign_to_pop(
    retry: &ReceivedMessage,
    group: &str,
    topic: &str,
    namespace: &Namespace,
) -> bool {
    looks_sent_back(retry)
        && !topic.starts_with(RETRY_PREFIX)
        && namespace.qualify(original_topic(retry, group)) != topic
}

/// Whether a retry has the properties of one that a member has sent back.
pub(crate) fn looks_sent_back(retry: &ReceivedMessage) -> bool {
    retry.property(RETRY_TOPIC).is_some() && retry.property(FIRST_POP_TIME).is_none()
}
