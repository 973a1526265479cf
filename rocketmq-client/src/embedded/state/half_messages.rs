//! Half messages, which belong to transactions that are neither committed nor rolled back.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use super::scheduled::ScheduledMessage;
use crate::runtime::sync::Mutex;

/// The half messages of all brokers. The store has their content.
#[derive(Debug)]
pub(crate) struct HalfMessages {
    check_interval: Duration,
    table: Mutex<HalfMessageTable>,
    /// Notified when a message is added.
    added: Notify,
}

/// The index of a broker, and an offset in its queue of half messages.
type HalfMessageKey = (usize, i64);

#[derive(Debug, Default)]
struct HalfMessageTable {
    messages: BTreeMap<HalfMessageKey, HalfMessage>,
    /// When the producers are asked about each message. In order, because the interval is always the same.
    checks: VecDeque<(Instant, HalfMessageKey)>,
}

/// A half message, and where it is delivered after a commit.
#[derive(Clone, Debug)]
pub(crate) struct HalfMessage {
    pub(crate) message: ScheduledMessage,
    pub(crate) log_offset: i64,
    pub(crate) producer_group: String,
    /// How often producers were asked about it.
    pub(crate) checks: usize,
    /// The end of its own check immunity time, if it has one.
    pub(crate) immune_until: Option<Instant>,
}

impl HalfMessages {
    pub(crate) fn new(check_interval: Duration) -> Self {
        Self { check_interval, table: Mutex::default(), added: Notify::new() }
    }

    /// Adds a message. Producers are asked about it after the interval.
    pub(crate) fn add(&self, half: HalfMessage) {
        let key = (half.message.broker, half.message.offset);
        let mut table = self.table.lock();
        table.checks.push_back((Instant::now() + self.check_interval, key));
        table.messages.insert(key, half);
        drop(table);
        self.added.notify_one();
    }

    /// Removes the message at `offset` in the queue of half messages of `broker`, if `matches` is true for
    /// it.
    pub(crate) fn take(
        &self,
        broker: usize,
        offset: i64,
        matches: impl Fn(&HalfMessage) -> bool,
    ) -> Option<HalfMessage> {
        let mut table = self.table.lock();
        table.messages.get(&(broker, offset)).filter(|half| matches(half))?;
        table.messages.remove(&(broker, offset))
    }

    /// Returns a message about which a producer has to be asked at `now`. After the last check, it is
    /// discarded.
    pub(crate) fn take_check(&self, now: Instant) -> Option<HalfMessage> {
        let mut table = self.table.lock();
        while table.checks.front().is_some_and(|(due, _)| *due <= now) {
            let (_, key) = table.checks.pop_front()?;
            // A missing message was already committed or rolled back.
            let Some(half) = table.messages.get_mut(&key) else { continue };
            if half.immune_until.is_some_and(|until| now < until) {
                // Reschedule strictly after `now`, so that this loop terminates even with a zero interval.
                table.checks.push_back((now + self.check_interval.max(Duration::from_millis(1)), key));
                continue;
            }
            half.checks += 1;
            if half.checks > MAX_CHECKS {
                table.messages.remove(&key);
                continue;
            }
            let half = half.clone();
            table.checks.push_back((now + self.check_interval, key));
            return Some(half);
        }
        None
    }

    /// When the next check is due.
    pub(crate) fn next_check(&self) -> Option<Instant> {
        self.table.lock().checks.front().map(|(due, _)| *due)
    }

    /// Waits until a message is added. Only one task may wait.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }
}

/// `BrokerConfig.transactionCheckMax`.
const MAX_CHECKS: usize = 15;
