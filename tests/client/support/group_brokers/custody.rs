//! Records which host has held each message, and for how long. Only a fault at that place and time can
//! explain a duplicate.

use std::{collections::BTreeMap, ops::Range};

use rocketmq_client::MessageQueue;
use tokio::time::Instant;

use super::Brokers;

/// One occasion on which a host handled a message.
#[derive(Clone, Debug)]
pub(crate) struct Custody {
    pub(crate) host: usize,
    pub(crate) queue: MessageQueue,
    pub(crate) how: Handling,
    pub(crate) from: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    /// The broker has stored the host's send.
    Sent,
    /// The host was served the record with this index.
    Fetched(usize),
    /// A commit of the host has moved the group back before this record.
    SetBack(usize),
}

/// The custodies of each message.
#[derive(Debug, Default)]
pub(crate) struct Custodies {
    /// Off by default, because other tests measure the heap.
    pub(crate) is_recording: bool,
    /// The host whose request is being processed.
    pub(super) host: usize,
    by_message: BTreeMap<usize, Vec<Custody>>,
}

impl Custodies {
    pub(super) fn add(&mut self, message: usize, queue: &MessageQueue, how: Handling) {
        if self.is_recording {
            let custody = Custody { host: self.host, queue: queue.clone(), how, from: Instant::now() };
            self.by_message.entry(message).or_default().push(custody);
        }
    }

    pub(crate) fn of(&self, message: usize) -> &[Custody] {
        self.by_message.get(&message).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn clear(&mut self) {
        self.by_message.clear();
    }
}

impl Brokers {
    /// Records what a commit of `offset` means for each record, before the master stores it.
    pub(super) fn record_commit(&mut self, name: &MessageQueue, offset: usize) {
        let queue = self.queues.get_mut(name).expect("the queue exists");
        for &record in queue.records.iter().take(offset).skip(queue.settled_to) {
            self.log[record].committed_at.get_or_insert_with(Instant::now);
        }
        queue.settled_to = offset.min(queue.records.len());
        for &record in queue.records.iter().take(queue.committed.unwrap_or(0)).skip(offset) {
            self.custodies.add(self.log[record].message, name, Handling::SetBack(record));
        }
    }

    /// Counts the records at `offsets` as uncommitted, until the next commit or ack of them.
    pub(crate) fn reopen(&mut self, name: &MessageQueue, offsets: Range<usize>) {
        let queue = self.queues.get_mut(name).expect("the queue exists");
        for &record in queue.records.iter().take(offsets.end).skip(offsets.start) {
            self.log[record].committed_at = None;
        }
        queue.settled_to = queue.settled_to.min(offsets.start);
    }
}
