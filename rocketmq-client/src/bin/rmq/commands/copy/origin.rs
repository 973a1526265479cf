//! What a copy records about its original. Copies stay at the brokers, so the format must not change:
//! `TOPIC,QUEUE,OFFSET,STORE_MS,STORE_HOST,SYNC_SOURCE,SYNC_TARGET,BROKER`.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::UNIX_EPOCH};

use rocketmq_client::{MessageQueue, ReceivedMessage};

/// Where and when a message was stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    /// The topic includes the namespace. The broker is empty for a static topic.
    pub(super) queue: MessageQueue,
    pub(super) offset: i64,
    /// In milliseconds since 1970. It tells a topic from an earlier one of the same name.
    pub(super) stored_ms: u128,
    /// The broker's address. It tells clusters apart whose brokers have the same names.
    pub(super) host: SocketAddr,
    pub(super) sync: Option<OffsetSync>,
}

/// The offsets of an earlier original and of its confirmed copy. All originals from that one up to the one
/// that has this record were sent to the same queue, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetSync {
    source: i64,
    pub(super) target: i64,
}

impl Origin {
    /// The origin of `message`, which is stored in `queue`.
    pub(super) fn of(queue: MessageQueue, message: &ReceivedMessage) -> Self {
        Self {
            queue,
            offset: message.queue_offset(),
            stored_ms: message.stored_at().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis(),
            host: message.offset_message_id().store_host,
            sync: None,
        }
    }

    /// `None` if `text` has another format.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.splitn(8, ',');
        let mut field = || fields.next();
        let (topic, id, offset) = (field()?, field()?.parse().ok()?, field()?.parse().ok()?);
        let (stored_ms, host) = (field()?.parse().ok()?, field()?.parse().ok()?);
        let sync = field()?.parse().ok().zip(field()?.parse().ok());
        let sync = sync.map(|(source, target)| OffsetSync { source, target });
        (offset >= 0).then_some(Self {
            queue: MessageQueue::new(topic, field()?, id),
            offset,
            stored_ms,
            host,
            sync,
        })
    }

    /// The sync, if the copy at `offset` is exactly as far from it as the original. The queue then has
    /// nothing between them but the copies of the originals between them.
    pub(super) fn exact_sync(&self, offset: i64) -> Option<OffsetSync> {
        self.sync.filter(|sync| {
            (0..offset).contains(&sync.target)
                && self.offset.checked_sub(sync.source) == Some(offset - sync.target)
        })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { queue, offset, stored_ms, host, sync } = self;
        write!(f, "{},{},{offset},{stored_ms},{host},", queue.topic(), queue.id())?;
        match sync {
            Some(OffsetSync { source, target }) => write!(f, "{source},{target},{}", queue.broker()),
            None => write!(f, ",,{}", queue.broker()),
        }
    }
}

/// The latest [`OffsetSync`] of each source queue.
#[derive(Clone, Debug, Default)]
pub(super) struct OffsetSyncs(BTreeMap<MessageQueue, Sequence>);

/// Consecutive originals that were sent to one queue.
#[derive(Clone, Debug)]
struct Sequence {
    queue: MessageQueue,
    start: OffsetSync,
    /// The offset of the original that would continue it.
    next: i64,
}

/// A queue and an offset in it.
type Position<'a> = (&'a MessageQueue, i64);

impl OffsetSyncs {
    /// The sync for the copy of an original that is about to be sent to `queue`, if that is known. A send can
    /// fail, so use a clone for each round of sends.
    pub(super) fn place(
        &mut self,
        (source, offset): Position<'_>,
        queue: Option<&MessageQueue>,
    ) -> Option<OffsetSync> {
        let sequence = self.0.get_mut(source)?;
        if sequence.next == offset && Some(&sequence.queue) == queue {
            sequence.next += 1;
            return Some(sequence.start);
        }
        self.0.remove(source);
        None
    }

    /// Records the receipt of a copy. Those of one source queue must be recorded in their order.
    pub(super) fn stored(&mut self, (source, offset): Position<'_>, (queue, at): Position<'_>) {
        match self.0.get_mut(source) {
            Some(it)
                if it.next == offset
                    && it.queue == *queue
                    && offset - it.start.source == at - it.start.target =>
            {
                it.next += 1;
            }
            _ => {
                let start = OffsetSync { source: offset, target: at };
                self.0.insert(source.clone(), Sequence { queue: queue.clone(), start, next: offset + 1 });
            }
        }
    }
}
