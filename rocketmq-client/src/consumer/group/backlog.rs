//! The buffered messages of one queue, and which of them may begin.

use std::collections::{BTreeMap, HashMap, VecDeque, hash_map::Entry};

use crate::message::received::BufferedMessage;

/// Of the messages with the same key, one at a time is ready, in progress or delayed. The others wait behind it.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Ordered by offset.
    ready: VecDeque<Waiting>,
    /// Has an entry for each key that is in use.
    behind: HashMap<u64, VecDeque<Waiting>>,
    /// Failed messages by offset.
    delayed: BTreeMap<i64, Waiting>,
    messages: usize,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) message: BufferedMessage,
    /// The hash of its key. `None` if it may run beside any other one.
    pub(super) key: Option<u64>,
}

impl Waiting {
    pub(super) fn offset(&self) -> i64 {
        self.message.queue_offset()
    }
}

impl Backlog {
    /// The number of messages, and their bytes.
    pub(super) const fn size(&self) -> (usize, usize) {
        (self.messages, self.bytes)
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Adds a message whose offset is higher than all others.
    pub(super) fn push(&mut self, waiting: Waiting) {
        self.count(&waiting);
        match waiting.key.map(|key| self.behind.entry(key)) {
            Some(Entry::Occupied(used)) => return used.into_mut().push_back(waiting),
            Some(Entry::Vacant(free)) => _ = free.insert(VecDeque::new()),
            None => {}
        }
        self.ready.push_back(waiting);
    }

    /// Takes the first message that may begin. Its key stays in use.
    pub(super) fn pop(&mut self) -> Option<Waiting> {
        let waiting = self.ready.pop_front()?;
        self.discount(&waiting);
        Some(waiting)
    }

    /// Lets the next message of `key` begin.
    pub(super) fn free(&mut self, key: Option<u64>) {
        let Some(Entry::Occupied(mut used)) = key.map(|key| self.behind.entry(key)) else { return };
        match used.get_mut().pop_front() {
            Some(next) => self.make_ready(next),
            None => drop(used.remove()),
        }
    }

    /// Takes a message back until [`end_delay`](Self::end_delay).
    pub(super) fn delay(&mut self, waiting: Waiting) {
        self.count(&waiting);
        self.delayed.insert(waiting.offset(), waiting);
    }

    pub(super) fn end_delay(&mut self, offset: i64) {
        if let Some(waiting) = self.delayed.remove(&offset) {
            self.make_ready(waiting);
        }
    }

    /// Drops the messages from `offset` on, and returns the offset of the first one.
    pub(super) fn truncate(&mut self, offset: i64) -> Option<i64> {
        let split =
            |list: &mut VecDeque<Waiting>| list.split_off(list.partition_point(|it| it.offset() < offset));
        let mut dropped: Vec<_> = self.behind.values_mut().flat_map(split).collect();
        for first in split(&mut self.ready).into_iter().chain(self.delayed.split_off(&offset).into_values()) {
            self.free(first.key);
            dropped.push(first);
        }
        dropped.iter().for_each(|waiting| self.discount(waiting));
        dropped.iter().map(Waiting::offset).min()
    }

    fn make_ready(&mut self, waiting: Waiting) {
        self.ready.insert(self.ready.partition_point(|it| it.offset() < waiting.offset()), waiting);
    }

    fn count(&mut self, waiting: &Waiting) {
        self.messages += 1;
        self.bytes += waiting.message.stored_len();
    }

    fn discount(&mut self, waiting: &Waiting) {
        self.messages -= 1;
        self.bytes -= waiting.message.stored_len();
    }
}
