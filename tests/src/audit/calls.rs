//! A message's stored copies, and its handler calls in one group. Times are microseconds since the Unix
//! epoch.

use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Calls {
    /// The calls, ordered by start time.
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
    /// Where the delivered copy is stored: in the topic, or in the group's retry topic.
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
    /// The broker name and the queue id.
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

    /// The highest attempt number that failed, or 0 if no call failed.
    pub(super) fn last_failed_attempt(&self) -> u32 {
        self.all.iter().filter(|call| call.has_failed).map(|call| call.attempt).max().unwrap_or(0)
    }

    pub(super) fn first_began(&self) -> Option<u64> {
        self.all.first().map(|call| call.began)
    }

    /// When the first successful call finished.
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
