//! Taking messages out of a batch, and passing their outcomes to the callers.

use std::mem;

use rocketmq_transport::{Stage, StageClock};
use tokio::{
    runtime::{self, Handle},
    time::Instant,
};

use crate::{
    message::{
        Message, UniqueKey,
        queue::{MessageQueue, RETRY_PREFIX},
    },
    producer::{
        outcome::{attempts::Attempts, error::SendError, error_kind::SendErrorKind},
        policy::{options::SendOptions, plan, retry::Duplicates},
        send::{history::History, observed::ObservedSend, spec::SendSpec},
        state::{
            ProducerState,
            batch::{Batch, BatchEnd, BatchEntry, Origin},
        },
    },
};

/// Ends the messages of one batch.
#[derive(Clone, Copy)]
pub(super) struct BatchSender<'a> {
    pub(super) producer: &'a ProducerState,
    pub(super) batch: &'a Batch,
    /// Set if its messages have keys.
    pub(super) queue: Option<&'a MessageQueue>,
    /// The runtime of the task.
    pub(super) runtime: runtime::Id,
}

/// Messages that were taken out of a batch to be sent. Those that are left at its drop have an unknown outcome.
pub(super) struct Sending<'a> {
    pub(super) sender: BatchSender<'a>,
    pub(super) entries: Vec<BatchEntry>,
    /// Their ids, while a request is in flight.
    pub(super) ids: Vec<UniqueKey>,
}

/// Whether `message` can be a part of a batch, if its size allows it.
pub(crate) fn may_share(producer: &ProducerState, message: &Message) -> bool {
    message.delay_property().is_none()
        && message.dispatch_property().is_none()
        && !message.topic().starts_with(RETRY_PREFIX)
        && !producer.compressor.as_ref().is_some_and(|compressor| compressor.accepts(message))
}

/// The send of a message by itself, after its wait in a batch.
pub(super) fn waited<'p>(
    producer: &'p ProducerState,
    entry: &BatchEntry,
    attempts: Attempts,
) -> (SendSpec<'p>, History) {
    let options = SendOptions { deadline: Some(entry.deadline), ..SendOptions::default() };
    let spec = SendSpec::new(producer, entry.message.clone(), options);
    let history = History::continued(&spec, StageClock::start(Stage::Admission, entry.began), attempts);
    let message_id = entry.id.as_deref().map_or(spec.message_id, |id| *id);
    (SendSpec { message_id, in_progress: None, ..spec }, history)
}

/// Fails a message whose request was dropped in flight.
fn interrupted(producer: &ProducerState, entry: &BatchEntry, kind: SendErrorKind) -> SendError {
    let (spec, mut history) = waited(producer, entry, Attempts::interrupted());
    history.enter(Stage::AwaitingResponse);
    history.fail(&spec, kind)
}

impl<'a> BatchSender<'a> {
    /// Takes the messages for the next request: all, unless brokers have refused that size. Submitted ones that cannot be sent any more
    /// are failed instead. `None` if none is left.
    pub(super) fn take(self) -> Option<Sending<'a>> {
        if self.batch.origin != Origin::Send {
            let now = Instant::now();
            if self.producer.member.is_stopped() {
                self.fail_unsent(self.batch.take(), &SendErrorKind::Closed);
            }
            self.fail_unsent(
                self.batch.extract(|entry| is_late(entry, now)),
                &SendErrorKind::DeadlineExpired,
            );
        }
        let entries = self.batch.take_up_to(self.producer.batcher.size_limit.get());
        if entries.is_empty() { None } else { Some(self.sending(entries)) }
    }

    pub(super) const fn sending(self, entries: Vec<BatchEntry>) -> Sending<'a> {
        Sending { sender: self, entries, ids: Vec::new() }
    }

    /// A runtime that can take the task over after its drop, because it has submitted some of its messages.
    pub(super) fn next_runtime(self) -> Option<Handle> {
        match self.queue {
            Some(queue) => self.producer.batcher.next_runtime(queue, self.runtime),
            None => self.batch.next_runtime(self.runtime),
        }
    }

    /// Fails `entry` without a request, with what is known of its earlier ones.
    fn error(self, entry: &BatchEntry, kind: SendErrorKind) -> SendError {
        if self.batch.was_interrupted(entry) {
            return interrupted(self.producer, entry, kind);
        }
        let (spec, mut history) = waited(self.producer, entry, Attempts::default());
        history.fail(&spec, kind)
    }

    /// Fails the messages that are still in the batch, and records its end.
    pub(super) fn finish(self) {
        self.fail_unsent(self.batch.take(), &SendErrorKind::Interrupted);
        self.producer.batcher.batch_finished(self.batch, self.queue);
    }

    pub(super) fn fail_unsent(self, entries: Vec<BatchEntry>, kind: &SendErrorKind) {
        let errors = entries.iter().map(|entry| self.error(entry, kind.clone())).collect();
        self.fail(entries, errors);
    }

    /// Pauses the keys before any caller learns of a failure, so that it can resume them at once.
    fn fail(self, entries: Vec<BatchEntry>, errors: Vec<SendError>) {
        if entries.is_empty() {
            return;
        }
        let later = match self.queue {
            Some(queue) => self.producer.batcher.pause(queue, entries.iter().zip(&errors)),
            // Messages without keys have no order to protect.
            None => Vec::new(),
        };
        self.report(entries, errors);
        for (batch, paused) in later {
            BatchSender { batch: &batch, ..self }.fail_paused(paused);
        }
    }

    /// Fails messages because of an earlier one with their key.
    pub(super) fn fail_paused(self, paused: impl IntoIterator<Item = (BatchEntry, SendErrorKind)>) {
        let (errors, entries) = paused.into_iter().map(|(it, kind)| (self.error(&it, kind), it)).unzip();
        self.report(entries, errors);
    }

    fn report(self, entries: Vec<BatchEntry>, mut errors: Vec<SendError>) {
        if entries.is_empty() {
            return;
        }
        if self.batch.origin != Origin::Send {
            for (entry, error) in entries.iter().zip(&mut errors) {
                error.attach(entry.message.clone());
                ObservedSend::continued(self.producer, &entry.message, entry.span()).failed(error);
            }
            self.producer.batcher.failed(&errors[0]);
            self.producer.batcher.finish(self.queue, &entries, None);
        }
        self.batch.end(entries, errors.into_iter().map(Err));
    }

    fn succeed(self, entries: Vec<BatchEntry>, end: BatchEnd) {
        if self.batch.origin != Origin::Send {
            self.observe(&entries, &end);
            self.producer.batcher.finish(self.queue, &entries, Some(&end));
        }
        self.batch.succeed(entries, end);
    }

    /// Shows the success of submitted messages to operators. Metrics alone need no receipts.
    fn observe(self, entries: &[BatchEntry], end: &BatchEnd) {
        let (producer, now) = (self.producer, Instant::now());
        if producer.client.trace.is_none() && entries.iter().all(|entry| entry.span.is_none()) {
            return producer
                .metrics
                .sent_each(entries[0].message.topic(), entries.iter().map(|entry| now - entry.began));
        }
        for (index, entry) in entries.iter().enumerate() {
            ObservedSend::continued(producer, &entry.message, entry.span()).end(&entry.outcome(index, end));
        }
    }
}

impl Sending<'_> {
    /// Gives each message the outcome of the request. If that was too large, the messages return to their batch instead, and the task of the
    /// batch takes them again in smaller parts.
    pub(super) fn end(mut self, end: BatchEnd) {
        let entries = mem::take(&mut self.entries);
        if end.is_too_large() {
            return self.sender.batch.put_back(entries);
        }
        if end.result.is_ok() {
            return self.sender.succeed(entries, end);
        }
        let errors =
            entries.iter().enumerate().filter_map(|(index, it)| it.outcome(index, &end).err()).collect();
        self.sender.fail(entries, errors);
    }

    /// Fails the messages with the error of the request, but for those that `filter` accepts.
    pub(super) fn end_except(&mut self, end: &mut BatchEnd, filter: impl Fn(&BatchEntry) -> bool) {
        let (mut left, mut failed, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        for (index, entry) in mem::take(&mut self.entries).into_iter().enumerate() {
            if !filter(&entry)
                && let Err(error) = entry.outcome(index, end)
            {
                errors.push(error);
                failed.push(entry);
            } else {
                left.push(end.position(index));
                self.entries.push(entry);
            }
        }
        end.left = Some(left);
        self.sender.fail(failed, errors);
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        if self.entries.is_empty() || !self.sender.batch.has_callers() {
            return;
        }
        keep_ids(&mut self.entries, &self.ids);
        let producer = self.sender.producer;
        if producer.settings.duplicates != Duplicates::Forbid && self.sender.next_runtime().is_some() {
            // The request is repeated there, as after a lost connection.
            return self.sender.batch.put_back_interrupted(mem::take(&mut self.entries));
        }
        let errors =
            self.entries.iter().map(|it| interrupted(producer, it, SendErrorKind::Interrupted)).collect();
        self.sender.fail(mem::take(&mut self.entries), errors);
    }
}

/// Lets messages keep the ids of their request, for a further request or their errors.
pub(super) fn keep_ids(entries: &mut [BatchEntry], ids: &[UniqueKey]) {
    entries.iter_mut().zip(ids).for_each(|(entry, id)| entry.id = Some(Box::new(*id)));
}

/// Whether a message has waited so long that a request would hardly end in time, and leave its outcome unknown.
fn is_late(entry: &BatchEntry, now: Instant) -> bool {
    let remaining = entry.deadline.remaining(now);
    !plan::is_worth_starting(remaining) && remaining <= entry.deadline.budget() / 10
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rocketmq_transport::RequestDeadline;
    use tokio_util::task::TaskTracker;

    use super::*;

    #[test]
    fn a_message_is_late_if_a_request_would_hardly_end_in_time_and_most_of_its_budget_is_used() {
        let began = Instant::now();
        let ms = Duration::from_millis;
        // A request needs 50 ms, or a tenth of a short budget.
        for (budget, remaining, expected) in
            [(3_000, 50, false), (3_000, 49, true), (200, 21, false), (200, 20, true)]
        {
            let deadline = RequestDeadline::from(began, ms(budget));
            let entry = BatchEntry::new(Message::new("t", "x"), began, deadline, TaskTracker::new().token());
            assert_eq!(
                is_late(&entry, began + ms(budget - remaining)),
                expected,
                "{remaining} of {budget} ms"
            );
        }
    }
}
