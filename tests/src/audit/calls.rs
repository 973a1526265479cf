//! The stored copies of a message, and the calls of handlers that they have had in one group. Times are microseconds since 1970.

use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Calls {
    /// In the order in which they began.
    pub(super) all: Vec<Call>,
    /// Whether the message is a dead letter of the group.
    pub(super) is_dead: bool,
}

#[derive(Debug)]
pub(super) struct Call {
    /// `<group>.<process>`
    pub(super) member: Arc<str>,
    pub(super) began: u64,
    pub(super) ended: u64,
    pub(super) attempt: u32,
    pub(super) has_failed: bool,
    /// In the topic, or in the retry topic of the group.
    pub(super) place: Place,
}

/// A copy in a topic.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) topic: usize,
    pub(super) length: usize,
    pub(super) place: Place,
}

/// Where a copy of a message is stored within a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// The name of the broker, and the id.
    pub(super) queue: (&'static str, u32),
    pub(super) offset: u64,
}

impl Calls {
    pub(super) fn add(&mut self, call: Call) {
        // Nearly all messages have one call.
        self.all.reserve_exact(1);
        self.all.insert(self.all.partition_point(|earlier| earlier.began <= call.began), call);
    }

    /// The number of calls that have succeeded.
    pub(super) fn handled(&self) -> usize {
        self.all.iter().filter(|call| !call.has_failed).count()
    }

    /// 0 if no call has failed.
    pub(super) fn last_failed_attempt(&self) -> u32 {
        self.all.iter().filter(|call| call.has_failed).map(|call| call.attempt).max().unwrap_or(0)
    }

    pub(super) fn first_began(&self) -> Option<u64> {
        self.all.first().map(|call| call.began)
    }

    /// When a call has first ended with success.
    pub(super) fn first_handled(&self) -> Option<u64> {
        self.all.iter().filter(|call| !call.has_failed).map(|call| call.ended).min()
    }
}

impl Call {
    pub(super) const fn broker(&self) -> &'static str {
        self.place.queue.0
    }
}

/// Whether the member with this name is Java's push consumer.
pub(super) fn is_java(member: &str) -> bool {
    member.split_once('.').is_some_and(|(_, process)| process == "java")
}
