//! The task that sends the line of a queue, one batch after the other.
//!
//! All messages of a line have the same budget. So a batch ends before any message behind it expires, and these need no timers.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
};

use futures_util::future::join_all;
use rocketmq_transport::{Stage, StageClock};
use tokio::{task::yield_now, time::Instant};
use tracing::Instrument;

use super::together::{may_share, send_together};
use crate::{
    message::queue::MessageQueue,
    producer::{
        outcome::{attempts::Attempts, error::SendError, error_kind::SendErrorKind, receipt::SendReceipt},
        policy::{options::SendOptions, plan},
        send::{observed::ObservedSend, state::SendState},
        state::{ProducerState, lines::Submitted},
    },
};

/// Sends the messages of a line. If its task panics or its runtime ends, its drop fails those that are left.
pub(crate) struct LineSender {
    producer: Arc<ProducerState>,
    queue: MessageQueue,
    /// Once the line has ended, the next one for the queue has another sender.
    has_ended: bool,
}

/// Messages that were taken out of the line to be sent. Its drop fails those that are left, with an unknown outcome.
struct OrderedBatch<'l> {
    line: &'l LineSender,
    messages: Vec<Submitted>,
}

impl LineSender {
    /// Starts the task for a line that has just begun.
    pub(crate) fn spawn(producer: Arc<ProducerState>, queue: MessageQueue) {
        tokio::spawn(Self { producer, queue, has_ended: false }.run());
    }

    async fn run(mut self) {
        loop {
            // Callers that are ready join meanwhile.
            yield_now().await;
            let now = Instant::now();
            let count = |line: &VecDeque<_>| match line.iter().take_while(|it| is_late(it, now)).count() {
                0 => self.batch_len(line),
                late => late,
            };
            let Some(messages) = self.producer.lines.take(&self.queue, count) else { break };
            if self.producer.member.is_stopped() {
                self.fail_unsent(messages, &SendErrorKind::Closed);
            } else if is_late(&messages[0], now) {
                self.fail_unsent(messages, &SendErrorKind::DeadlineExpired);
            } else {
                OrderedBatch { line: &self, messages }.send().await;
            }
        }
        self.has_ended = true;
    }

    /// The number of messages at the front of `line` that share the next request.
    fn batch_len(&self, line: &VecDeque<Submitted>) -> usize {
        let (limits, first, mut bytes) = (self.producer.lines.limits, &line[0], 0);
        // The batch ends at the deadline of the first message.
        let max_gap = first.deadline.budget() / 10;
        let fits = |next: &&Submitted| {
            bytes += next.size();
            bytes <= limits.max_bytes
                && may_share(&self.producer, &next.message)
                && next.caller.began - first.caller.began <= max_gap
        };
        line.iter().take(limits.max_messages).take_while(fits).count().max(1)
    }

    fn fail_unsent(&self, messages: Vec<Submitted>, kind: &SendErrorKind) {
        let errors = messages.iter().map(|it| self.waiting(it).fail(kind.clone())).collect();
        self.fail(messages, errors);
    }

    /// Pauses the keys before any caller learns of a failure, so that it can resume them at once.
    fn fail(&self, messages: Vec<Submitted>, errors: Vec<SendError>) {
        let later = self.producer.lines.pause(&self.queue, messages.iter().zip(&errors));
        self.finish(messages, errors.into_iter().map(Err));
        self.fail_paused(later);
    }

    fn fail_paused(&self, messages: impl IntoIterator<Item = (Submitted, SendErrorKind)>) {
        let failed = messages.into_iter().map(|(it, kind)| (Err(self.waiting(&it).fail(kind)), it));
        let (results, messages): (Vec<_>, _) = failed.unzip();
        self.finish(messages, results);
    }

    fn finish(
        &self,
        messages: Vec<Submitted>,
        results: impl IntoIterator<Item = Result<SendReceipt, SendError>>,
    ) {
        self.producer.lines.finish(&self.queue, &messages);
        for (Submitted { message, caller, in_progress, .. }, result) in messages.into_iter().zip(results) {
            ObservedSend::continued(&self.producer, &message, caller.span).end(&result);
            drop(in_progress);
            // The caller may have dropped its future. Failures are in the log as well.
            let _ = caller.outcome.send(result);
        }
    }

    /// The state of a message that has spent its time in the line.
    fn waiting(&self, submitted: &Submitted) -> SendState<'_> {
        let options = SendOptions { deadline: Some(submitted.deadline), ..SendOptions::default() };
        let mut send = SendState::new(&self.producer, submitted.message.clone(), options);
        send.clock = StageClock::start(Stage::Admission, submitted.caller.began);
        send.message_id = submitted.caller.id;
        send
    }
}

impl Drop for LineSender {
    fn drop(&mut self) {
        while !self.has_ended
            && let Some(messages) = self.producer.lines.take(&self.queue, VecDeque::len)
        {
            self.fail_unsent(messages, &SendErrorKind::Closed);
        }
    }
}

impl OrderedBatch<'_> {
    /// Sends the messages in one request. If that is rejected, or would be, each key has its own, all at the same time.
    async fn send(mut self) {
        let line = self.line;
        if self.messages.iter().all(|it| it.key() == self.messages[0].key()) {
            return self.send_one_key().await;
        }
        if !line.producer.lines.requires_key(&line.queue) {
            self.request().await;
        }
        let mut by_key = BTreeMap::<String, Vec<_>>::new();
        for message in mem::take(&mut self.messages) {
            by_key.entry(message.key().to_owned()).or_default().push(message);
        }
        let sends: Vec<_> =
            by_key.into_values().map(|messages| Self { line, messages }.send_one_key()).collect();
        join_all(sends).await;
    }

    /// Sends the messages of one key in one request. If that is rejected, one after the other, up to the first that fails.
    async fn send_one_key(mut self) {
        self.request().await;
        while !self.messages.is_empty() {
            let mut first = Self { line: self.line, messages: vec![self.messages.remove(0)] };
            if let Some(paused) = first.request().await {
                self.line.fail_paused(self.messages.drain(..).map(|it| (it, paused.clone())));
            }
        }
    }

    /// Sends the messages and finishes them. If they have failed, returns the error for later messages of the first key.
    ///
    /// Several messages that the broker rejects remain, because fewer may succeed.
    async fn request(&mut self) -> Option<SendErrorKind> {
        let LineSender { producer, queue, .. } = self.line;
        let span = self.messages[0].caller.span.clone();
        let ids = self.messages.iter().map(|it| it.caller.id).collect();
        let end =
            send_together(producer, &mut self.messages, ids, Some(queue.clone())).instrument(span).await;
        if self.messages.len() > 1 && end.is_rejected() && !producer.member.is_stopped() {
            if end.result.is_err_and(|error| error.kind().requires_key() == Some(true)) {
                producer.lines.require_key(queue);
            }
            return None;
        }
        let messages = mem::take(&mut self.messages);
        let results = messages
            .iter()
            .enumerate()
            .map(|(index, it)| end.of_message(index, it.message.body().len(), it.caller.began, it.deadline));
        match &end.result {
            Ok(_) => {
                let receipts: Vec<_> = results.collect();
                self.line.finish(messages, receipts);
                None
            }
            Err(error) => {
                let errors = results.filter_map(Result::err).collect();
                self.line.fail(messages, errors);
                Some(error.pausing_key())
            }
        }
    }
}

impl Drop for OrderedBatch<'_> {
    fn drop(&mut self) {
        if self.messages.is_empty() {
            return;
        }
        let interrupted = |message| {
            let mut send = self.line.waiting(message);
            send.clock.enter(Stage::AwaitingResponse, send.now);
            send.attempts = Attempts::interrupted();
            send.fail(SendErrorKind::Closed)
        };
        let errors = self.messages.iter().map(interrupted).collect();
        self.line.fail(mem::take(&mut self.messages), errors);
    }
}

/// Whether `message` has waited so long that a request would hardly end in time, and leave its outcome unknown.
fn is_late(message: &Submitted, now: Instant) -> bool {
    let remaining = message.deadline.remaining(now);
    !plan::is_worth_starting(remaining) && remaining <= message.deadline.budget() / 10
}
