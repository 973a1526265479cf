//! Tracks one topic's sharding keys, to keep submitted messages in order.
//!
//! A key stays bound to one queue while it has unfinished messages. It is paused when one of them fails, or
//! when `submit` refuses one because its broker is down. The batcher accesses this state under its lock.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use rocketmq_transport::Certainty;

use super::batch::BatchEntry;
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
    /// The keys that the failure of an accepted message has paused. They are never forgotten.
    failed: BTreeMap<Arc<str>, Pause>,
    /// The keys that a refusal has paused, each with its position in `refusals`.
    refused: BTreeMap<Arc<str>, (Pause, u64)>,
    /// The same keys, oldest first.
    refusals: BTreeMap<u64, Arc<str>>,
}

/// The id of the message that has paused a key, and whether it may have been stored.
type Pause = (Arc<str>, Certainty);

impl ShardingKeys {
    /// Returns the `KeyPaused` error if the accepted `entry` is behind a failed message. A refusal does not
    /// count, since the refused message came later.
    pub(super) fn pause_of(&self, entry: &BatchEntry) -> Option<SendErrorKind> {
        let of_list = || entry.list.as_ref()?.pause_of(&entry.message);
        self.failed.get(entry.key()).map(paused).or_else(of_list)
    }

    /// Returns the error with which a new message is refused, if any. Once too many accepted messages have
    /// paused their keys, all keys are refused.
    pub(super) fn refusal(&self, entry: &BatchEntry) -> Option<SendErrorKind> {
        let refused = || self.refused.get(entry.key()).map(|(pause, _)| paused(pause));
        match self.pause_of(entry).or_else(refused) {
            // The key itself is not paused, so the error names the failed message of another key.
            None if self.failed.len() >= MAX_PAUSED => self.failed.values().next().map(paused),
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

    /// Pauses the key of an accepted `entry` that has failed, for its list or else for the producer.
    pub(super) fn pause(&mut self, entry: &BatchEntry, cause: &SendErrorKind) {
        if let Some(list) = &entry.list {
            list.pause(&entry.message, cause);
        } else if let SendErrorKind::KeyPaused { message_id, certainty } = cause {
            self.forget_refusal(entry.key());
            self.failed.entry(entry.key().into()).or_insert_with(|| (Arc::clone(message_id), *certainty));
        }
    }

    /// Pauses `key` for a refused message. Returns whether the oldest such pause was forgotten to make room.
    pub(super) fn pause_refused(&mut self, key: &str, error: &SendError) -> bool {
        if self.failed.contains_key(key) || self.refused.contains_key(key) {
            return false;
        }
        let position = self.refusals.last_key_value().map_or(0, |(last, _)| last + 1);
        let key = Arc::<str>::from(key);
        self.refusals.insert(position, Arc::clone(&key));
        self.refused.insert(key, ((error.message_id().into(), error.certainty()), position));
        let oldest = if self.refused.len() > MAX_PAUSED { self.refusals.pop_first() } else { None };
        oldest.is_some_and(|(_, key)| self.refused.remove(&key).is_some())
    }

    fn forget_refusal(&mut self, key: &str) -> bool {
        self.refused.remove(key).is_some_and(|(_, position)| self.refusals.remove(&position).is_some())
    }

    pub(super) fn has_paused(&self) -> bool {
        !self.failed.is_empty() || !self.refused.is_empty()
    }

    /// Resumes `key`, and returns whether it was paused.
    pub(super) fn resume(&mut self, key: &str) -> bool {
        self.failed.remove(key).is_some() || self.forget_refusal(key)
    }

    pub(super) fn resume_all(&mut self) {
        self.failed.clear();
        self.refused.clear();
        self.refusals.clear();
    }

    pub(super) fn paused(&self, topic: &Arc<str>) -> impl Iterator<Item = PausedKey> {
        let refused = self.refused.iter().map(|(key, (pause, _))| (key, pause));
        self.failed.iter().chain(refused).map(|(key, (message_id, certainty))| PausedKey {
            topic: Arc::clone(topic),
            key: Arc::clone(key),
            message_id: Arc::clone(message_id),
            certainty: *certainty,
        })
    }
}

fn paused((message_id, certainty): &Pause) -> SendErrorKind {
    SendErrorKind::KeyPaused { message_id: Arc::clone(message_id), certainty: *certainty }
}

/// Bounds the memory of a topic's pauses of each kind. With this many failed keys, the topic refuses all
/// messages with keys. Beyond this many refused keys, it forgets the oldest.
const MAX_PAUSED: usize = 1 << 16;
