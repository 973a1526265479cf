//! One queue's buffered messages, and which of them are ready for delivery.
//!
//! For ordered consumers, each key works like a lock: one message or batch *locks* the key, and later
//! messages with that key wait. In queue order, all messages have the same key. `QueueState` owns the
//! backlog, under the buffer's lock.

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

/// A message is ready unless it is waiting for a retry, or an earlier message has locked its key.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Ordered by offset.
    ready: VecDeque<BufferEntry>,
    /// The keys that are locked. A fast hasher is enough: keys are already hashes, and the buffer bounds
    /// their number.
    keys: FxHashMap<u64, Key>,
    /// Failed messages, sorted by retry time and then by offset.
    delayed: BTreeMap<(Instant, i64), Delayed>,
    size: Size,
}

/// What a pull has returned at one offset.
#[derive(Debug)]
pub(crate) struct BufferEntry {
    pub(crate) offset: i64,
    /// The hash of the ordering key. `None` if the entry may be processed concurrently with any other.
    pub(crate) key: Option<u64>,
    pub(crate) content: EntryContent,
}

#[derive(Debug)]
pub(crate) enum EntryContent {
    Message(BufferedMessage),
    /// A record that cannot be decoded. The entry uses the lowest offset that the record can have.
    Unreadable(Box<CorruptMessage>),
    /// The error that stopped the queue's pulls.
    Failure(Box<ReceiveError>),
}

#[derive(Debug)]
struct Key {
    /// The number of messages with this key that are ready, in progress or delayed. Only batches raise it
    /// above one.
    lock_count: usize,
    /// Ordered by offset.
    waiting: VecDeque<BufferEntry>,
}

#[derive(Debug)]
enum Delayed {
    Entry(BufferEntry),
    /// The failed message is back in this key's wait queue, and keeps the key locked until its delay expires.
    Key(u64),
}

/// The keys that a batch has locked and that other messages wait for, ordered by the first waiting offset.
#[derive(Debug, Default)]
pub(crate) struct BatchKeys(BinaryHeap<Reverse<(i64, u64)>>);

impl BufferEntry {
    pub(crate) fn new(message: BufferedMessage, key: Option<u64>) -> Self {
        Self { offset: message.queue_offset(), key, content: EntryContent::Message(message) }
    }

    pub(super) fn len(&self) -> usize {
        match &self.content {
            EntryContent::Message(message) => message.stored_len(),
            EntryContent::Unreadable(error) => error.stored_len(),
            EntryContent::Failure(_) => 0,
        }
    }
}

impl Backlog {
    pub(super) const fn size(&self) -> Size {
        self.size
    }

    /// The first ready entry.
    pub(super) fn peek(&self) -> Option<&BufferEntry> {
        self.ready.front()
    }

    /// Adds an entry. Entries with the same key must be added in offset order.
    pub(super) fn push(&mut self, entry: BufferEntry) {
        self.count(&entry);
        match entry.key.map(|key| self.keys.entry(key)) {
            Some(hash_map::Entry::Occupied(locked)) => return locked.into_mut().waiting.push_back(entry),
            Some(hash_map::Entry::Vacant(free)) => {
                _ = free.insert(Key { lock_count: 1, waiting: VecDeque::new() })
            }
            None => {}
        }
        if self.ready.back().is_none_or(|last| last.offset <= entry.offset) {
            self.ready.push_back(entry);
        } else {
            insert(&mut self.ready, entry);
        }
    }

    /// Takes the first ready entry. Its key stays locked until [`release`](Self::release).
    pub(super) fn pop(&mut self) -> Option<BufferEntry> {
        let entry = self.ready.pop_front()?;
        self.discount(&entry);
        Some(entry)
    }

    /// Prepares [`pop_for`](Self::pop_for) for a batch that has locked `keys`, which must not contain
    /// duplicates.
    pub(super) fn batch_keys(&self, keys: impl IntoIterator<Item = u64>) -> BatchKeys {
        BatchKeys(keys.into_iter().filter_map(|key| self.first_waiting(key)).collect())
    }

    /// Takes the first entry that is ready, or that waits only for a key that this batch has locked.
    pub(super) fn pop_for(&mut self, BatchKeys(batch): &mut BatchKeys) -> Option<BufferEntry> {
        let entry = match batch.peek().copied() {
            Some(Reverse((offset, key))) if self.peek().is_none_or(|ready| offset < ready.offset) => {
                batch.pop();
                let locked = self.keys.get_mut(&key)?;
                let entry = locked.waiting.pop_front()?;
                locked.lock_count += 1;
                entry
            }
            // An error is not part of a batch. The next receive returns it.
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

    /// Releases the lock of one message on `key`. After the last release, the next message with that key
    /// becomes ready.
    pub(super) fn release(&mut self, key: Option<u64>) {
        let Some(hash_map::Entry::Occupied(mut locked)) = key.map(|key| self.keys.entry(key)) else { return };
        if locked.get().lock_count > 1 {
            locked.get_mut().lock_count -= 1;
        } else if let Some(next) = locked.get_mut().waiting.pop_front() {
            insert(&mut self.ready, next);
        } else {
            locked.remove();
        }
    }

    /// Returns an entry that was handed out. It becomes ready at `due`, or immediately for `None`, ahead of
    /// later messages with its key.
    pub(super) fn put_back(&mut self, entry: BufferEntry, due: Option<Instant>) {
        self.count(&entry);
        let offset = entry.offset;
        let delayed = match entry.key.and_then(|key| Some((key, self.keys.get_mut(&key)?))) {
            Some((key, locked)) => {
                insert(&mut locked.waiting, entry);
                Delayed::Key(key)
            }
            None => Delayed::Entry(entry),
        };
        match due {
            Some(due) => drop(self.delayed.insert((due, offset), delayed)),
            None => self.end_delay(delayed),
        }
    }

    /// Makes messages ready whose retry delay has expired. Returns when the next delay expires.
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

    /// Drops the entries from `offset` on, unless they are delayed. Returns the lowest dropped offset.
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
        self.entries().filter(|entry| entry.offset < end).count() as u64
    }

    /// The offset of the first entry at which the entries before it have reached `bytes`.
    pub(super) fn first_beyond(&self, bytes: usize) -> Option<i64> {
        let mut entries = Vec::from_iter(self.entries());
        entries.sort_unstable_by_key(|entry| entry.offset);
        let mut before = 0;
        for entry in entries {
            if before >= bytes {
                return Some(entry.offset);
            }
            before += entry.len();
        }
        None
    }

    /// Whether a failed message is waiting for its retry.
    pub(super) fn has_delayed(&self) -> bool {
        !self.delayed.is_empty()
    }

    /// All entries, in no particular order.
    fn entries(&self) -> impl Iterator<Item = &BufferEntry> {
        let delayed = self.delayed.values().filter_map(|delayed| match delayed {
            Delayed::Entry(entry) => Some(entry),
            Delayed::Key(_) => None,
        });
        self.ready.iter().chain(self.keys.values().flat_map(|key| &key.waiting)).chain(delayed)
    }

    /// The first offset in the longest wait queue of any key.
    pub(super) fn first_of_busiest_key(&self) -> Option<i64> {
        let waits =
            self.keys.values().filter_map(|key| Some((key.waiting.len(), key.waiting.front()?.offset)));
        waits.max().map(|(_, offset)| offset)
    }

    /// Whether a message with `key` is buffered or in progress.
    pub(super) fn has_key(&self, key: u64) -> bool {
        self.keys.contains_key(&key)
    }

    /// Drops the entries that wait for their keys, and returns their offsets by key. Failed messages are
    /// kept, to preserve their attempt counts.
    pub(super) fn drop_waiting(&mut self) -> Vec<(u64, Vec<i64>)> {
        let split = |(key, locked): (&u64, &mut Key)| {
            // Each lock may belong to a failed message at the front of the wait queue, so that many entries
            // stay.
            (locked.waiting.len() > locked.lock_count)
                .then(|| (*key, locked.waiting.split_off(locked.lock_count)))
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

    /// Frees unused memory.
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
