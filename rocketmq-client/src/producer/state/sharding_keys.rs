//! Tracks one topic's sharding keys, to keep submitted messages in order.
//!
//! A key stays bound to one queue while it has unfinished messages, and is paused when one of them fails. The
//! batcher accesses this state under its lock.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use rocketmq_transport::Certainty;

use crate::{
    message::queue::MessageQueue,
    producer::outcome::{error::SendError, error_kind::SendErrorKind},
};

/// A sharding key that a failure has paused. [`Producer::submit`](crate::Producer::submit) refuses its
/// messages until you call [`Producer::resume_key`](crate::Producer::resume_key).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PausedKey {
    /// The topic.
    pub topic: Arc<str>,
    /// The sharding key.
    pub key: Arc<str>,
    /// The id of the message whose failure paused the key.
    pub message_id: Arc<str>,
    /// Whether a broker may have stored that message.
    pub certainty: Certainty,
}

#[derive(Default)]
pub(super) struct ShardingKeys {
    /// For each key with unfinished messages: their queue and their count.
    unfinished: HashMap<Box<str>, (MessageQueue, usize)>,
    /// For each paused key: the failed message's id, and whether it may have been stored.
    paused: BTreeMap<Arc<str>, (Arc<str>, Certainty)>,
}

impl ShardingKeys {
    /// Returns the `KeyPaused` error if `key` is paused.
    pub(super) fn pause_of(&self, key: &str) -> Option<SendErrorKind> {
        self.paused.get(key).map(paused)
    }

    /// Returns the error with which a new message is refused, if any. Once too many keys are paused, all keys
    /// are refused.
    pub(super) fn refusal(&self, key: &str) -> Option<SendErrorKind> {
        match self.pause_of(key) {
            // The key itself is not paused, so the error names the failed message of another key.
            None if self.paused.len() >= MAX_PAUSED => self.paused.values().next().map(paused),
            pause => pause,
        }
    }

    /// Counts a message for `queue`. Returns false instead if its key has unfinished messages for another
    /// queue.
    pub(super) fn begin(&mut self, key: &str, queue: &MessageQueue) -> bool {
        match self.unfinished.get_mut(key) {
            Some((earlier, _)) if earlier != queue => return false,
            Some((_, count)) => *count += 1,
            None => drop(self.unfinished.insert(key.into(), (queue.clone(), 1))),
        }
        true
    }

    pub(super) fn finish(&mut self, key: &str) {
        match self.unfinished.get_mut(key) {
            Some((_, count @ 2..)) => *count -= 1,
            _ => drop(self.unfinished.remove(key)),
        }
    }

    pub(super) fn pause(&mut self, key: &str, error: &SendError) {
        self.paused.entry(key.into()).or_insert_with(|| (error.message_id().into(), error.certainty()));
    }

    pub(super) fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    /// Resumes `key`, and returns whether it was paused.
    pub(super) fn resume(&mut self, key: &str) -> bool {
        self.paused.remove(key).is_some()
    }

    pub(super) fn resume_all(&mut self) {
        self.paused.clear();
    }

    pub(super) fn paused(&self, topic: &Arc<str>) -> impl Iterator<Item = PausedKey> {
        self.paused.iter().map(|(key, (message_id, certainty))| PausedKey {
            topic: Arc::clone(topic),
            key: Arc::clone(key),
            message_id: Arc::clone(message_id),
            certainty: *certainty,
        })
    }
}

fn paused((message_id, certainty): &(Arc<str>, Certainty)) -> SendErrorKind {
    SendErrorKind::KeyPaused { message_id: Arc::clone(message_id), certainty: *certainty }
}

/// With this many paused keys, a topic refuses all messages with keys, which bounds the memory used.
const MAX_PAUSED: usize = 1 << 16;
