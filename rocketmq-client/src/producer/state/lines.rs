//! Submitted messages that wait for their turn, in one line per queue, and the sharding keys that are paused.
//!
//! All unfinished messages of a key are in one line. A line exists as long as a task sends its messages.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    mem,
    sync::{Arc, Mutex},
};

use rocketmq_transport::Limit;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};
use tracing::Span;

use super::{
    open_batches::{AutoBatch, GatheredMessage, lock},
    permits::SendPermits,
};
use crate::{
    message::{UniqueKey, queue::MessageQueue},
    producer::outcome::{error::SendError, error_kind::SendErrorKind, receipt::SendReceipt},
};

/// The submitted messages of a producer.
pub(crate) struct Lines {
    pub(crate) limits: AutoBatch,
    /// The room for unfinished messages.
    pub(crate) permits: SendPermits,
    /// Notifies its waiters when messages have finished.
    pub(crate) finished: Notify,
    topics: Mutex<HashMap<Arc<str>, TopicLines>>,
}

#[derive(Default)]
struct TopicLines {
    lines: HashMap<MessageQueue, VecDeque<Submitted>>,
    /// The queue and the number of the unfinished messages of each key that has some.
    unfinished: HashMap<Box<str>, (MessageQueue, usize)>,
    /// The error for the messages of each paused key.
    paused: HashMap<Box<str>, SendErrorKind>,
    /// Whether a proxy has refused a batch with several keys.
    requires_key: bool,
}

/// A message that was submitted and has not finished.
pub(crate) type Submitted = GatheredMessage<Submitter>;

/// The caller of a submitted message.
pub(crate) struct Submitter {
    pub(crate) id: UniqueKey,
    pub(crate) began: Instant,
    pub(crate) span: Span,
    pub(crate) outcome: oneshot::Sender<Result<SendReceipt, SendError>>,
}

/// What has become of a message that was to join a line.
pub(crate) enum Pushed {
    /// It has begun a line, which needs a task.
    First,
    Behind,
    /// Its key has unfinished messages for another queue.
    Moved(Box<Submitted>),
    Paused(Box<Submitted>, SendErrorKind),
}

impl Submitted {
    pub(crate) fn key(&self) -> &str {
        self.message.sharding_key().unwrap_or_default()
    }
}

impl Lines {
    pub(crate) fn new(limits: AutoBatch, room: Limit) -> Self {
        Self { limits, permits: SendPermits::new(room), finished: Notify::new(), topics: Mutex::default() }
    }

    /// Adds a message to the line of `queue`.
    pub(crate) fn push(&self, queue: &MessageQueue, message: Submitted) -> Pushed {
        self.with_topic(queue, |topic| {
            let is_full = topic.paused.len() >= MAX_PAUSED;
            let any = || is_full.then(|| topic.paused.values().next()).flatten();
            if let Some(paused) = topic.paused.get(message.key()).or_else(any) {
                return Pushed::Paused(Box::new(message), paused.clone());
            }
            match topic.unfinished.get_mut(message.key()) {
                Some((earlier, _)) if earlier != queue => return Pushed::Moved(Box::new(message)),
                Some((_, count)) => *count += 1,
                None => drop(topic.unfinished.insert(message.key().into(), (queue.clone(), 1))),
            }
            let line = topic.lines.entry(queue.clone());
            let pushed = if matches!(line, Entry::Vacant(_)) { Pushed::First } else { Pushed::Behind };
            line.or_default().push_back(message);
            pushed
        })
    }

    /// Takes the first `count` messages of a line. If it is empty, it ends instead.
    pub(crate) fn take(
        &self,
        queue: &MessageQueue,
        count: impl FnOnce(&VecDeque<Submitted>) -> usize,
    ) -> Option<Vec<Submitted>> {
        self.with_topic(queue, |topic| {
            let line = topic.lines.get_mut(queue)?;
            if line.is_empty() {
                topic.lines.remove(queue);
                return None;
            }
            Some(line.drain(..count(line)).collect())
        })
    }

    /// Pauses the keys of `failed` messages. Takes the later messages of these keys out of the line, each with the kind of its error.
    pub(crate) fn pause<'a>(
        &self,
        queue: &MessageQueue,
        failed: impl Iterator<Item = (&'a Submitted, &'a SendError)>,
    ) -> Vec<(Submitted, SendErrorKind)> {
        self.with_topic(queue, |topic| {
            for (message, error) in failed {
                topic.paused.entry(message.key().into()).or_insert_with(|| error.pausing_key());
            }
            let mut later = Vec::new();
            let Some(line) = topic.lines.get_mut(queue) else { return later };
            for message in mem::take(line) {
                match topic.paused.get(message.key()) {
                    Some(paused) => later.push((message, paused.clone())),
                    None => line.push_back(message),
                }
            }
            later
        })
    }

    /// Records the end of messages that were taken out of the line of `queue`.
    pub(crate) fn finish(&self, queue: &MessageQueue, messages: &[Submitted]) {
        self.with_topic(queue, |topic| {
            for key in messages.iter().map(Submitted::key) {
                match topic.unfinished.get_mut(key) {
                    Some((_, count @ 2..)) => *count -= 1,
                    _ => drop(topic.unfinished.remove(key)),
                }
            }
        });
        self.permits.release(messages.iter().map(Submitted::size));
        self.finished.notify_waiters();
    }

    /// Returns whether the key was paused.
    pub(crate) fn resume(&self, topic: &str, key: &str) -> bool {
        lock(&self.topics).get_mut(topic).is_some_and(|topic| topic.paused.remove(key).is_some())
    }

    pub(crate) fn resume_all(&self) {
        lock(&self.topics).values_mut().for_each(|topic| topic.paused = HashMap::new());
    }

    /// Whether each batch for the topic of `queue` must have a single key.
    pub(crate) fn requires_key(&self, queue: &MessageQueue) -> bool {
        self.with_topic(queue, |topic| topic.requires_key)
    }

    pub(crate) fn require_key(&self, queue: &MessageQueue) {
        self.with_topic(queue, |topic| topic.requires_key = true);
    }

    fn with_topic<T>(&self, queue: &MessageQueue, change: impl FnOnce(&mut TopicLines) -> T) -> T {
        let mut topics = lock(&self.topics);
        match topics.get_mut(queue.topic()) {
            Some(topic) => change(topic),
            None => change(topics.entry(queue.topic().into()).or_default()),
        }
    }
}

/// The number of paused keys at which a topic accepts no message, so that their memory is bounded.
const MAX_PAUSED: usize = 1 << 16;
