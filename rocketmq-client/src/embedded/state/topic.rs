//! Topics: their names, their settings and the keys of their queues.

use std::{borrow::Borrow, fmt, sync::Arc};

use crate::{embedded::refusal::RequestRefusal, message::validate, protocol::route::TopicRoute};

/// Whether a send to an unknown topic creates it.
///
/// Requires the `embedded-broker` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AutoCreateTopics {
    /// The send creates the topic, as real brokers do by default.
    On,
    /// The send is refused with code 17, and the name server has no route for the topic.
    Off,
}

/// A valid topic name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TopicName(Arc<str>);

impl TopicName {
    /// Checks `name` by the rules for topic names, and refuses the names of system topics.
    pub(crate) fn new(name: &str) -> Result<Self, RequestRefusal> {
        validate::topic(name).map_err(|error| RequestRefusal::invalid_parameter(error.to_string()))?;
        if SYSTEM_TOPICS.contains(&name) || name.starts_with(SYSTEM_PREFIX) {
            return Err(RequestRefusal::invalid_parameter(format!(
                "the topic {name} is reserved for brokers"
            )));
        }
        Ok(Self(name.into()))
    }

    /// The name of a topic that brokers create for a consumer group. It contains the name of the group, so it
    /// may be longer than other names.
    pub(crate) fn of_group(name: &str) -> Result<Self, RequestRefusal> {
        if name.len() > MAX_GROUP_TOPIC_BYTES || !name.chars().all(validate::is_name_character) {
            let remark = format!("{name} is not a valid retry or dead-letter topic");
            return Err(RequestRefusal::invalid_parameter(remark));
        }
        Ok(Self(name.into()))
    }

    /// The topic that brokers keep delayed messages in until they are due
    /// (`TopicValidator.RMQ_SYS_SCHEDULE_TOPIC`).
    pub(crate) fn of_delayed() -> Self {
        Self("SCHEDULE_TOPIC_XXXX".into())
    }

    /// The topic that brokers keep half messages in (`TopicValidator.RMQ_SYS_TRANS_HALF_TOPIC`).
    pub(crate) fn of_half() -> Self {
        Self("RMQ_SYS_TRANS_HALF_TOPIC".into())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The settings of a topic at one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicConfig {
    pub(crate) read_queues: i32,
    pub(crate) write_queues: i32,
    pub(crate) perm: i32,
    pub(crate) sys_flag: i32,
}

impl TopicConfig {
    /// The settings of [`DEFAULT_TOPIC`]. Clients create a topic by sending to it only if the default topic
    /// has the permission to be inherited.
    pub(crate) const INHERITED: Self = Self { perm: READ_WRITE | PERM_INHERIT, ..Self::with_queues(8) };

    /// An ordinary topic with `queues` queues, readable and writable.
    pub(crate) const fn with_queues(queues: i32) -> Self {
        Self { read_queues: queues, write_queues: queues, perm: READ_WRITE, sys_flag: 0 }
    }

    /// The number of queues that are readable, writable or both.
    pub(crate) fn queues(self) -> i32 {
        self.read_queues.max(self.write_queues)
    }

    /// Checks the queue counts before they are used to size any allocation.
    pub(crate) fn validate(self) -> Result<Self, RequestRefusal> {
        for (name, count) in [("readQueueNums", self.read_queues), ("writeQueueNums", self.write_queues)] {
            if !(1..=MAX_QUEUES).contains(&count) {
                return Err(RequestRefusal::invalid_parameter(format!(
                    "{name} is {count}, not between 1 and {MAX_QUEUES}"
                )));
            }
        }
        Ok(self)
    }
}

/// One queue of a topic at one broker. The queue need not exist.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueKey<'a> {
    /// The index of the broker.
    pub(crate) broker: usize,
    pub(crate) topic: &'a str,
    pub(crate) queue_id: i32,
}

/// The limit for the topics of consumer groups (`Validators.TOPIC_MAX_LENGTH`).
const MAX_GROUP_TOPIC_BYTES: usize = 255;
/// The topic whose settings an unknown topic inherits (`TopicValidator.AUTO_CREATE_TOPIC_KEY_TOPIC`).
pub(crate) const DEFAULT_TOPIC: &str = "TBW102";
/// The topic that every broker has for the replies to requests (`MixAll.getReplyTopic`).
pub(crate) const REPLY_TOPIC: &str = "DefaultCluster_REPLY_TOPIC";
const READ_WRITE: i32 = TopicRoute::PERM_READ | TopicRoute::PERM_WRITE;
/// The permission to be inherited (`PermName.PERM_INHERIT`).
const PERM_INHERIT: i32 = 1;
/// A limit of the embedded broker: it bounds the length of a route.
const MAX_QUEUES: i32 = 65_536;
/// The topics that exist at every broker (`TopicValidator.SYSTEM_TOPIC_SET`), except those that the rules for
/// topic names refuse already.
const SYSTEM_TOPICS: [&str; 4] = [DEFAULT_TOPIC, "BenchmarkTest", "RMQ_SYS_TRACE_TOPIC", "CHECKPOINT_TOPIC"];
/// `TopicValidator.SYSTEM_TOPIC_PREFIX`.
const SYSTEM_PREFIX: &str = "rmq_sys_";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_and_system_topics_are_refused_with_the_rule_they_break() {
        for (name, reason) in [
            ("", "blank"),
            ("a.b", "contains '.'"),
            ("TBW102", "is reserved for brokers"),
            ("rmq_sys_x", "is reserved for brokers"),
            ("SELF_TEST_TOPIC", "is reserved for brokers"),
        ] {
            let refusal = TopicName::new(name).expect_err(name);
            assert!(refusal.remark.contains(reason), "{name}: {refusal:?}");
        }
        assert!(TopicName::new("%RETRY%group_a|b-1").is_ok());
        for (length, valid) in [(248, true), (249, false)] {
            let name = format!("%RETRY%{}", "g".repeat(length));
            assert_eq!(TopicName::of_group(&name).is_ok(), valid);
        }
        assert!(TopicName::of_group("%DLQ%a b").is_err());
    }

    #[test]
    fn queue_counts_have_a_range() {
        for count in [i32::MIN, -1, 0, MAX_QUEUES + 1, i32::MAX] {
            assert!(TopicConfig::with_queues(count).validate().is_err(), "{count}");
        }
        assert!(TopicConfig::with_queues(MAX_QUEUES).validate().is_ok());
    }
}
