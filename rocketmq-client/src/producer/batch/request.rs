//! Sends a batch's messages as one request, while each message keeps its own deadline. Called by the tasks in
//! `ordered.rs` and `unordered.rs`.
//!
//! The request uses the earliest deadline, so that no message is written too late. If it times out, the newer
//! messages keep waiting for a late response. Once none can arrive, they are retried without the expired
//! messages.

use std::{collections::BTreeSet, future::pending, mem, pin::pin};

use rocketmq_transport::{RequestDeadline, Stage, StageClock};
use tokio::time::Instant;
use tracing::Instrument;

use super::{
    list,
    sending::{BatchSender, Sending, keep_ids},
};
use crate::{
    producer::{
        outcome::{attempts::Attempts, error::SendError},
        policy::{options::SendOptions, plan::MIN_REMAINING},
        send::{history::History, retries::Retries, spec::SendSpec},
        state::batch::{BatchEnd, BatchEntry},
    },
    runtime::{futures::boxed, time::until},
};

impl<'a> Sending<'a> {
    /// Sends the messages together, and fails those that expire meanwhile. Returns the result for the
    /// remaining messages, which the caller delivers with `deliver_outcome`, unless it asks for a division.
    pub(super) async fn request(&mut self) -> BatchEnd {
        let BatchSender { producer, batch, .. } = self.sender;
        let began = Instant::now();
        let mut spec = self.describe(began);
        let was_interrupted = self.entries.iter().any(|entry| batch.was_interrupted(entry));
        let attempts = if was_interrupted { Attempts::interrupted() } else { Attempts::default() };
        let mut history = History::continued(&spec, StageClock::start(Stage::Route, began), attempts);
        let mut retries = Retries::new(spec.attempts);
        loop {
            let request = list::request(&spec, &mut history, &mut retries, began);
            let mut end = request.instrument(self.entries[0].span()).await;
            end.keys = mem::take(&mut self.ids);
            let Err(error) = &end.result else { return end };
            keep_ids(&mut self.entries, &end.keys);
            if end.division.is_some() {
                if end.may_be_stored() {
                    batch.mark_interrupted();
                }
                return end;
            }
            if spec.deadline.remaining(history.tick()) > MIN_REMAINING {
                // The request did not run out of time, so its failure applies to all messages.
                return end;
            }
            boxed(self.wait_for_confirmation(error.clone(), &mut end)).await;
            if end.result.is_ok() || producer.member.is_stopped() || !retries.resume_batch() {
                return end;
            }
            // This removes at least the oldest message, so the loop ends.
            let now = history.tick();
            self.fail_unless(&mut end, |entry| {
                batch.is_wanted(entry) && entry.deadline.remaining(now) > MIN_REMAINING
            });
            if self.entries.is_empty() {
                return end;
            }
            spec = self.describe(now);
        }
    }

    /// Assigns message ids, and encodes the messages as one send.
    fn describe(&mut self, now: Instant) -> SendSpec<'a> {
        let BatchSender { producer, queue, .. } = self.sender;
        self.ids = producer.keys.several(self.entries.len(), now);
        for (id, entry) in self.ids.iter_mut().zip(&self.entries) {
            // A resent message keeps its id, so that consumers can recognise a duplicate.
            if let Some(earlier) = &entry.id {
                *id = **earlier;
            }
        }
        let deadline = Some(first_deadline(&self.entries));
        let options = SendOptions { deadline, queue: queue.cloned(), ..SendOptions::default() };
        let spec = list::describe(producer, self.entries.iter().map(|it| &it.message), &self.ids, options);
        // Each entry makes a shutdown wait for it.
        SendSpec { is_ordered: queue.is_some(), shares_permit: self.shares_permit, in_progress: None, ..spec }
            .starting_at(self.first_queue.as_ref())
    }

    /// Waits as long as a late response can arrive, and fails each message at its deadline. On return, `end`
    /// holds the result for the remaining messages.
    async fn wait_for_confirmation(&mut self, error: SendError, end: &mut BatchEnd) {
        let transport = &self.sender.producer.client.transport;
        let mut confirmation = pin!(error.late_receipt(self.sender.producer.settings.accepts_not_durable));
        self.fail_expired(end);
        while !self.entries.is_empty() {
            let deadline = first_deadline(&self.entries);
            let expired = async {
                until(deadline.at(), pending::<()>()).await;
                for attempt in error.attempts() {
                    // If this process was stalled, the response may already be in the socket.
                    transport.catch_up(attempt.peer()).await;
                }
            };
            tokio::select! {
                biased;
                receipt = &mut confirmation => {
                    end.result = receipt.ok_or_else(|| error.extended_to(Instant::now()));
                    return;
                }
                () = expired => end.result = Err(error.extended_to(Instant::now())),
            }
            self.fail_expired(end);
        }
    }

    fn fail_expired(&mut self, end: &mut BatchEnd) {
        let now = Instant::now();
        self.fail_unless(end, |entry| !entry.deadline.is_expired(now));
    }

    fn fail_unless(&mut self, end: &mut BatchEnd, stays: impl Fn(&BatchEntry) -> bool) {
        // Also fail later messages with the same keys. Otherwise, resubmitting a failed message would store
        // it after its successors.
        let failed = self.entries.iter().filter(|entry| !stays(entry));
        let keys = BTreeSet::from_iter(failed.filter_map(|it| it.message.sharding_key()).map(String::from));
        self.fail_except(end, |entry| stays(entry) && !keys.contains(entry.key()));
    }
}

pub(super) fn first_deadline(entries: &[BatchEntry]) -> RequestDeadline {
    let limited = entries.iter().map(|it| it.deadline).filter(|deadline| deadline.at().is_some());
    limited.min_by_key(RequestDeadline::at).unwrap_or(RequestDeadline::never())
}
