//! Keeps the messages of an ordered queue invisible while they wait in the consumer.
//!
//! The messages of a response share one invisible time. One that was handed out near its end would be delivered again while it is processed,
//! and be overtaken. One that expired would lose an attempt.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::{buffer::Leased, lease::LeasedRecord, poller::Poller};
use crate::runtime::futures::{BoxFuture, boxed, join_all};

#[derive(Clone, Copy)]
pub(super) struct Renewal<'a> {
    pub(super) poller: &'a Poller,
    /// Any record of the response.
    pub(super) any: &'a LeasedRecord,
    /// The messages that are not in the buffer yet.
    pub(super) waiting: &'a VecDeque<Leased>,
}

impl<'a> Renewal<'a> {
    /// How often the messages are looked at.
    pub(super) fn interval(self) -> Duration {
        self.poller.settings.invisible_time / 20
    }

    /// Whether `record` has nine tenths of the invisible time left.
    pub(super) fn is_fresh(self, record: &LeasedRecord) -> bool {
        record.is_valid(Instant::now() + self.poller.settings.invisible_time / 10 * 9)
    }

    /// Renews those of the `next` records that are not fresh, and the waiting ones after half of their time. Returns false if one of the
    /// next ones could not be renewed.
    ///
    /// `next` is called when the outcome of a record that a receiver takes can no longer overtake its renewal.
    pub(super) fn renew(self, next: impl FnOnce() -> Vec<LeasedRecord> + Send + 'a) -> BoxFuture<'a, bool> {
        boxed(async move {
            let _renewal = self.any.lock_renewal().await;
            let mut due = next();
            due.retain(|record| !self.is_fresh(record));
            due.dedup();
            let needed = due.len();
            let half_time = Instant::now() + self.poller.settings.invisible_time / 2;
            for record in self.waiting.iter().map(|leased| &leased.lease.record) {
                if !record.is_valid(half_time) && !due.contains(record) {
                    due.push(record.clone());
                }
            }
            let renewed = join_all(due.iter().map(|record| self.renew_one(record))).await;
            !renewed[..needed].contains(&false)
        })
    }

    async fn renew_one(self, record: &LeasedRecord) -> bool {
        let Poller { settler, settings, .. } = self.poller;
        let warn =
            |reason: &str| settler.log.warn("the invisible time of a message was not extended", None, reason);
        if !record.has_time_left(Instant::now()) {
            // Another consumer may have it by the time the request arrives, and the broker would confirm that all the same.
            warn("it has ended before the message was handed out");
            return false;
        }
        let Err(error) = settler.renew(record, settings.invisible_time).await else { return true };
        warn(&error.to_string());
        false
    }
}
