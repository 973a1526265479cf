//! The sharding keys of a topic that have unfinished submitted messages, and those that a failure has paused.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use rocketmq_transport::Certainty;

use crate::{
    message::queue::MessageQueue,
    producer::outcome::{error::SendError, error_kind::SendErrorKind},
};

/// A sharding key whose messages [`Producer::submit`](crate::Producer::submit) refuses until
/// [`Producer::resume_key`](crate::Producer::resume_key).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PausedKey {
    /// The topic.
    pub topic: Arc<str>,
    /// The sharding key.
    pub key: Arc<str>,
    /// The id of the message whose failure has paused it.
    pub message_id: Arc<str>,
    /// Whether a broker may have stored that message.
    pub certainty: Certainty,
}

#[derive(Default)]
pub(super) struct ShardingKeys {
    /// The queue and the number of the unfinished messages of each key that has some.
    unfinished: HashMap<Box<str>, (MessageQueue, usize)>,
    /// The id and the certainty of the failed message of each paused key.
    paused: BTreeMap<Arc<str>, (Arc<str>, Certainty)>,
}

impl ShardingKeys {
    /// The failure of a message with `key`, if that is paused.
    pub(super) fn pause_of(&self, key: &str) -> Option<SendErrorKind> {
        self.paused.get(key).map(paused)
    }

    /// The same for a new message. All keys count as paused once there are too many.
    pub(super) fn refusal(&self, key: &str) -> Option<SendErrorKind> {
        match self.pause_of(key) {
            // The key itself is not paused, so the error names the failed message of another key.
            None if self.paused.len() >= MAX_PAUSED => self.paused.values().next().map(paused),
            pause => pause,
        }
    }

    /// Counts a message for `queue`. Returns false instead if its key has unfinished messages for another queue.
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

    /// Returns whether the key was paused.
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

/// The number of paused keys at which a topic accepts no message with a key, so that their memory is bounded.
const MAX_PAUSED: usize = 1 << 16;
