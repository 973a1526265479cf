//! The buffered messages of one queue, and which of them may begin.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque, hash_map},
};

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::{
    consumer::{error::ReceiveError, flow::window::Size},
    message::received::{BufferedMessage, CorruptMessage},
};

/// A message is ready unless it is delayed, or an earlier one with the same key holds that key.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Ordered by offset.
    ready: VecDeque<BufferEntry>,
    /// The keys that are held. They are hashes already, and the buffer limits their number.
    keys: FxHashMap<u64, Key>,
    /// Failed messages by the end of their delay, and by offset.
    delayed: BTreeMap<(Instant, i64), Delayed>,
    size: Size,
}

/// What a pull has returned at one offset.
#[derive(Debug)]
pub(crate) struct BufferEntry {
    pub(crate) offset: i64,
    /// The hash of its key. `None` if it may run beside any other one.
    pub(crate) key: Option<u64>,
    pub(crate) content: EntryContent,
}

#[derive(Debug)]
pub(crate) enum EntryContent {
    Message(BufferedMessage),
    /// It waits in the buffer, so that no commit passes it before it is reported. Its offset is the lowest
    /// that it can have.
    Unreadable(Box<CorruptMessage>),
    /// Why the queue has no more messages.
    Failure(Box<ReceiveError>),
}

#[derive(Debug)]
struct Key {
    /// The number of its messages that are ready, in progress or delayed. Only a batch has more than one.
    holders: usize,
    /// Ordered by offset.
    waiting: VecDeque<BufferEntry>,
}

#[derive(Debug)]
enum Delayed {
    Entry(BufferEntry),
    /// The message is back among those that wait for this key, and holds it until the delay ends.
    Key(u64),
}

/// The keys that a batch holds and for which messages wait, by the offset of the first one.
#[derive(Debug, Default)]
pub(crate) struct BatchKeys(BinaryHeap<Reverse<(i64, u64)>>);

impl BufferEntry {
    pub(crate) fn new(message: BufferedMessage, key: Option<u64>) -> Self {
        Self { offset: message.queue_offset(), key, content: EntryContent::Message(message) }
    }

    pub(super) fn len(&self) -> usize {
        match &self.content {
            EntryContent::Message(message) => message.stored_len(),
            EntryContent::Unreadable(_) | EntryContent::Failure(_) => 0,
        }
    }
}

impl Backlog {
    pub(super) const fn size(&self) -> Size {
        self.size
    }

    /// The first entry that may begin.
    pub(super) fn peek(&self) -> Option<&BufferEntry> {
        self.ready.front()
    }

    /// Adds an entry whose offset is not lower than any other of its key.
    pub(super) fn push(&mut self, entry: BufferEntry) {
        self.count(&entry);
        match entry.key.map(|key| self.keys.entry(key)) {
            Some(hash_map::Entry::Occupied(held)) => return held.into_mut().waiting.push_back(entry),
            Some(hash_map::Entry::Vacant(free)) => {
                _ = free.insert(Key { holders: 1, waiting: VecDeque::new() })
            }
            None => {}
        }
        if self.ready.back().is_none_or(|last| last.offset <= entry.offset) {
            self.ready.push_back(entry);
        } else {
            insert(&mut self.ready, entry);
        }
    }

    /// Takes the first entry that may begin. It holds its key until [`release`](Self::release).
    pub(super) fn pop(&mut self) -> Option<BufferEntry> {
        let entry = self.ready.pop_front()?;
        self.discount(&entry);
        Some(entry)
    }

    /// Prepares [`pop_for`](Self::pop_for) for a batch that holds `keys`, each named once.
    pub(super) fn batch_keys(&self, keys: impl IntoIterator<Item = u64>) -> BatchKeys {
        BatchKeys(keys.into_iter().filter_map(|key| self.first_waiting(key)).collect())
    }

    /// Takes the first entry that is ready, or only waits for messages of the batch.
    pub(super) fn pop_for(&mut self, BatchKeys(batch): &mut BatchKeys) -> Option<BufferEntry> {
        let entry = match batch.peek().copied() {
            Some(Reverse((offset, key))) if self.peek().is_none_or(|ready| offset < ready.offset) => {
                batch.pop();
                let held = self.keys.get_mut(&key)?;
                let entry = held.waiting.pop_front()?;
                held.holders += 1;
                entry
            }
            _ if matches!(self.ready.front()?.content, EntryContent::Failure(_)) => return None,
            _ => self.ready.pop_front()?,
        };
        self.discount(&entry);
        batch.extend(entry.key.and_then(|key| self.first_waiting(key)));
        Some(entry)
    }

    fn first_waiting(&self, key: u64) -> Option<Reverse<(i64, u64)>> {
        Some(Reverse((self.keys.get(&key)?.waiting.front()?.offset, key)))
    }

    /// Ends one hold of `key`. After the last one, its next message becomes ready.
    pub(super) fn release(&mut self, key: Option<u64>) {
        let Some(hash_map::Entry::Occupied(mut held)) = key.map(|key| self.keys.entry(key)) else { return };
        if held.get().holders > 1 {
            held.get_mut().holders -= 1;
        } else if let Some(next) = held.get_mut().waiting.pop_front() {
            insert(&mut self.ready, next);
        } else {
            held.remove();
        }
    }

    /// Takes back an entry that has begun. It is ready again from `due` on, and before the later ones of its
    /// key.
    pub(super) fn put_back(&mut self, entry: BufferEntry, due: Option<Instant>) {
        self.count(&entry);
        let offset = entry.offset;
        let delayed = match entry.key.and_then(|key| Some((key, self.keys.get_mut(&key)?))) {
            Some((key, held)) => {
                insert(&mut held.waiting, entry);
                Delayed::Key(key)
            }
            None => Delayed::Entry(entry),
        };
        match due {
            Some(due) => drop(self.delayed.insert((due, offset), delayed)),
            None => self.end_delay(delayed),
        }
    }

    /// Ends the delays that are over at `now`. Returns the end of the next one.
    pub(super) fn end_delays(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let first = self.delayed.first_entry()?;
            if first.key().0 > now {
                return Some(first.key().0);
            }
            let delayed = first.remove();
            self.end_delay(delayed);
        }
    }

    fn end_delay(&mut self, delayed: Delayed) {
        match delayed {
            Delayed::Entry(entry) => insert(&mut self.ready, entry),
            Delayed::Key(key) => self.release(Some(key)),
        }
    }

    /// Drops the entries from `offset` on, unless they are delayed. Returns the offset of the first one.
    pub(super) fn truncate(&mut self, offset: i64) -> Option<i64> {
        let split =
            |list: &mut VecDeque<BufferEntry>| list.split_off(list.partition_point(|it| it.offset < offset));
        let mut dropped: Vec<_> = self.keys.values_mut().flat_map(|key| split(&mut key.waiting)).collect();
        for ready in split(&mut self.ready) {
            self.release(ready.key);
            dropped.push(ready);
        }
        dropped.iter().for_each(|entry| self.discount(entry));
        dropped.iter().map(|entry| entry.offset).min()
    }

    /// The number of entries whose offset is lower than `end`.
    pub(super) fn count_below(&self, end: i64) -> u64 {
        let delayed = self.delayed.values().filter_map(|delayed| match delayed {
            Delayed::Entry(entry) => Some(entry),
            Delayed::Key(_) => None,
        });
        let all = self.ready.iter().chain(self.keys.values().flat_map(|key| &key.waiting)).chain(delayed);
        all.filter(|entry| entry.offset < end).count() as u64
    }

    /// The offset of the first waiting entry of the key for which most entries wait.
    pub(super) fn first_of_busiest_key(&self) -> Option<i64> {
        let waits =
            self.keys.values().filter_map(|key| Some((key.waiting.len(), key.waiting.front()?.offset)));
        waits.max().map(|(_, offset)| offset)
    }

    /// Whether a message of `key` is buffered or in progress.
    pub(super) fn has_key(&self, key: u64) -> bool {
        self.keys.contains_key(&key)
    }

    /// Drops the entries that wait for their keys. Those that have failed stay, with their attempts. Returns
    /// the offsets for each key.
    pub(super) fn drop_waiting(&mut self) -> Vec<(u64, Vec<i64>)> {
        let split = |(key, held): (&u64, &mut Key)| {
            (held.waiting.len() > held.holders).then(|| (*key, held.waiting.split_off(held.holders)))
        };
        let mut dropped = Vec::from_iter(self.keys.iter_mut().filter_map(split));
        // The result must not depend on the order of the hash table.
        dropped.sort_unstable_by_key(|(key, _)| *key);
        dropped.iter().flat_map(|(_, entries)| entries).for_each(|entry| self.discount(entry));
        dropped
            .into_iter()
            .map(|(key, entries)| (key, entries.iter().map(|it| it.offset).collect()))
            .collect()
    }

    /// Drops all entries. Messages in progress keep their keys.
    pub(super) fn clear(&mut self) {
        std::mem::take(&mut self.delayed).into_values().for_each(|delayed| self.end_delay(delayed));
        self.truncate(i64::MIN);
    }

    /// Frees the room that earlier entries have needed.
    pub(super) fn shrink(&mut self) {
        self.ready.shrink_to_fit();
        self.keys.shrink_to_fit();
    }

    fn count(&mut self, entry: &BufferEntry) {
        self.size.messages += 1;
        self.size.bytes += entry.len();
    }

    fn discount(&mut self, entry: &BufferEntry) {
        self.size.messages -= 1;
        self.size.bytes -= entry.len();
    }
}

fn insert(list: &mut VecDeque<BufferEntry>, entry: BufferEntry) {
    list.insert(list.partition_point(|it| it.offset < entry.offset), entry);
}
