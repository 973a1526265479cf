//! What a consumer knows about the offset that the broker has stored for a queue.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct StoredOffset {
    /// `None` if it is not known.
    confirmed: Option<i64>,
    /// Whether the offset is committed again although it has not changed. One that was only read is not: it may be that of another member,
    /// which has moved on since.
    is_repeated: bool,
    /// The last offsets that the consumer has read or sent, the latest first.
    recent: VecDeque<i64>,
    /// How many of them the broker may have.
    possible: usize,
    watch: Option<Watch>,
    /// Whether the queue has begun at a replica, and the master has not been asked yet. It may have a later offset.
    pub(crate) is_provisional: bool,
    /// Whether a commit is in flight.
    pub(crate) is_committing: bool,
}

/// A broker tells a reset to one pull only, also to one whose connection has ended. While it may still hold such a pull, a reset may only
/// show in the stored offset.
#[derive(Clone, Copy, Debug)]
struct Watch {
    until: Instant,
    /// The end of the queue when the watch began. A message from there on ends all pulls that were held.
    end: Option<i64>,
}

impl StoredOffset {
    /// Records that the broker has named `offset`.
    pub(crate) fn read(&mut self, offset: i64) {
        self.add(offset);
        self.confirm(offset);
        // Version 4 may name 0 without storing it, and refuses a reset until each queue has an offset.
        self.is_repeated |= offset == 0;
    }

    pub(crate) fn has(&self, offset: i64) -> bool {
        self.confirmed == Some(offset)
    }

    /// Whether `offset` is committed regularly even if the broker has confirmed it. A broker that is killed loses its last commits.
    pub(crate) const fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    /// Records a commit of `offset`. The stored offset is not known until [`confirm`](Self::confirm).
    pub(crate) fn send(&mut self, offset: i64) {
        self.add(offset);
        (self.confirmed, self.is_repeated, self.is_committing) = (None, true, true);
    }

    /// Records that the broker has stored the offset that was sent last. If a reset was followed meanwhile, the broker has either offset.
    pub(crate) fn confirm(&mut self, offset: i64) {
        if self.recent.front() == Some(&offset) {
            (self.confirmed, self.possible) = (Some(offset), 1);
        }
    }

    /// Makes the offset part of the next commit.
    pub(crate) const fn forget(&mut self) {
        self.confirmed = None;
    }

    /// Records that the queue has followed a reset to `offset`. The operator's tool may have stored that too, which is no further reset.
    pub(super) fn followed(&mut self, offset: i64) {
        self.add(offset);
        (self.confirmed, self.is_provisional) = (None, false);
    }

    /// Records that a pull has ended without a response at `now`. The broker may still hold it, or may have lost the last commits.
    pub(crate) fn lose_contact(&mut self, now: Instant) {
        (self.confirmed, self.possible) = (None, self.recent.len());
        self.watch(now);
    }

    /// Whether the broker can have `offset` from this consumer.
    pub(crate) fn is_own(&self, offset: i64) -> bool {
        self.recent.iter().take(self.possible).any(|own| *own == offset)
    }

    fn add(&mut self, offset: i64) {
        if self.recent.front() != Some(&offset) {
            self.recent.truncate(MAX_RECENT - 1);
            self.recent.push_front(offset);
            self.possible += 1;
        }
    }

    /// Begins to watch for a reset that is told to a pull from before `now`.
    pub(crate) fn watch(&mut self, now: Instant) {
        self.watch = Some(Watch { until: now + MAX_HOLD, end: None });
    }

    pub(crate) const fn is_watched(&self) -> bool {
        self.watch.is_some()
    }

    /// Records a response at `now` with the `end` of the queue and the offset of its `last` message.
    pub(super) fn pulled(&mut self, end: i64, last: Option<i64>, now: Instant) {
        if let Some(watch) = &mut self.watch
            && last >= Some(*watch.end.get_or_insert(end))
        {
            watch.until = watch.until.min(now + WAKE_TIME);
        }
    }

    /// Ends the watch if no pull could be held any more when the stored offset was `read_at`.
    pub(crate) fn looked(&mut self, read_at: Instant) {
        self.watch.take_if(|watch| watch.until <= read_at);
    }

    pub(crate) const fn end_watch(&mut self) {
        self.watch = None;
    }
}

/// More than the commits of a minute. A replica that becomes master may have one that is so old.
const MAX_RECENT: usize = 16;
/// The longest poll time, and the interval at which brokers check the pulls that they hold.
const MAX_HOLD: Duration = Duration::from_secs(35);
/// How long a broker takes to run the pulls that a message has ended.
const WAKE_TIME: Duration = Duration::from_secs(1);
