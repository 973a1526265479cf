//! The task that sends one batch of messages without sharding keys.
//!
//! Callers of `send` or `submit` add messages to a [`Batch`], and one of the callers starts its
//! [`BatchTask`].
//!
//! 1. The task waits for more messages, and for a [`BatchPermit`], which counts a topic's batches in flight.
//! 2. The task sends the messages in one request, or in several if brokers have refused that size, or if one
//!    message has to go first (`policy/division.rs`).
//! 3. If a request is rejected, its messages are sent one by one.
//! 4. The task's `Drop` marks the batch as finished.

use std::{future::pending, iter, pin::pin, sync::Arc};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    runtime::{self, Handle},
    task::yield_now,
    time::{Instant, sleep, timeout},
};
use tracing::{Instrument, Span};

use super::{
    request::first_deadline,
    sending::{BatchSender, Sending, is_late},
};
use crate::{
    producer::{
        outcome::{error::SendError, error_kind::SendErrorKind},
        policy::{
            division::{Division, DivisionCause},
            plan::{self, Alternative},
        },
        state::{
            ProducerState,
            batch::{Batch, BatchEnd, Origin},
            batcher::MAX_PERMIT_WAIT,
            in_flight::BatchPermit,
            keyless::is_keyless,
        },
    },
    runtime::{
        futures::{BoxFuture, boxed},
        time::until,
    },
};

/// Brokers are asked for the topic's settings once a head without keys has used this fraction of its time. So
/// a healthy cluster gets no request for which the account may lack the permission.
const QUESTION_DELAY_DIVISOR: u32 = 30;

/// Sends a batch. If the runtime shuts down, `Drop` respawns the task on another caller's runtime, or else
/// fails the remaining messages.
pub(crate) struct BatchTask {
    producer: Arc<ProducerState>,
    batch: Arc<Batch>,
    runtime: runtime::Id,
    /// Set when the task exits normally. A drop without this flag means a panic or a runtime shutdown.
    has_ended: bool,
}

impl BatchTask {
    #[inline(never)]
    pub(crate) fn spawn(producer: &Arc<ProducerState>, batch: &Arc<Batch>, span: Span) {
        Self::spawn_in(&Handle::current(), producer, batch, span);
    }

    fn spawn_in(runtime: &Handle, producer: &Arc<ProducerState>, batch: &Arc<Batch>, span: Span) {
        // The task is built outside the future, so that its drop also runs if the future is never polled.
        let mut task = Self {
            producer: Arc::clone(producer),
            batch: Arc::clone(batch),
            runtime: runtime.id(),
            has_ended: false,
        };
        let sent = async move {
            tokio::select! {
                biased;
                // All callers have dropped their `send`. This comes first, so that no further request starts
                // for their messages.
                () = task.batch.is_abandoned.notified() => {}
                () = task.run() => {}
            }
            task.has_ended = true;
            drop(task);
        };
        runtime.spawn(boxed(sent.instrument(span)));
    }

    async fn run(&self) {
        let _permit = self.gather().await;
        let _request = match self.batch.origin {
            Origin::Send => None,
            // Submitted batches wait here, so that the transport's admission limits do not refuse them.
            Origin::Submit(_) => self.producer.batcher.requests.acquire().await.ok(),
        };
        self.send_all(Vec::new()).await;
    }

    /// Sends `parts` and the messages in the batch, all at the same time.
    fn send_all<'a>(&'a self, mut parts: Vec<Sending<'a>>) -> BoxFuture<'a, ()> {
        boxed(async move {
            let mut requests = FuturesUnordered::new();
            loop {
                // The batch is one part, unless brokers have refused its size. A part that is too large
                // returns its messages to the batch, from which they are taken again in smaller parts.
                let taken = iter::from_fn(|| self.sender().take());
                requests.extend(parts.into_iter().chain(taken).map(|part| boxed(self.send(part))));
                let Some(further) = requests.next().await else { return };
                parts = further;
            }
        })
    }

    /// Sends messages in one request. Returns those that need further requests, to be made at the same time.
    async fn send<'a>(&'a self, mut sending: Sending<'a>) -> Vec<Sending<'a>> {
        let mut end = sending.request().await;
        if let Some(division) = end.division.take() {
            return boxed(self.divide(sending, *division, end)).await;
        }
        // A broker rejects a whole batch for one bad message. A single message has been tried alone already.
        if end.keys.len() == 1 || !end.is_rejected() {
            sending.deliver_outcome(end);
            return Vec::new();
        }
        self.separate(sending, end)
    }

    /// Gives each message a request of its own after the rejection in `end`.
    fn separate<'a>(&'a self, mut sending: Sending<'a>, mut end: BatchEnd) -> Vec<Sending<'a>> {
        let now = Instant::now();
        // A caller may have dropped its `send` during the request, which withdraws the message. Withdrawn
        // messages, and those with too little time left, fail with the shared request's error.
        sending.fail_except(&mut end, |entry| {
            self.batch.is_wanted(entry) && plan::is_worth_starting(entry.deadline.remaining(now))
        });
        sending.entries.drain(..).map(|entry| self.sender().sending(vec![entry])).collect()
    }

    /// Takes one message out of `rest` as its head. Returns what is still to be sent.
    async fn divide<'a>(
        &'a self,
        mut rest: Sending<'a>,
        division: Division,
        mut end: BatchEnd,
    ) -> Vec<Sending<'a>> {
        let Division { cause, queue, alternative } = division;
        let keyless = || rest.entries.iter().position(|entry| is_keyless(&entry.message));
        let index = (cause == DivisionCause::Keyless).then(keyless).flatten().unwrap_or(0);
        let mut head = self.sender().sending(vec![rest.entries.remove(index)]);
        (head.first_queue, rest.first_queue) = (Some(queue.clone()), None);
        if cause == DivisionCause::Probe && alternative == Alternative::Available {
            // A probe can be slow, and the other broker can take the rest meanwhile.
            return vec![head, rest];
        }
        let deadline = head.entries[0].deadline;
        let mut head_result = pin!(async move {
            let end = head.request().await;
            let result = end.result.clone();
            head.deliver_outcome(end);
            result
        });
        let pause = deadline.remaining(Instant::now()) / QUESTION_DELAY_DIVISOR;
        let mut accepted = pin!(self.producer.keyless.until_accepted(&self.producer.client, &queue, pause));
        end.result = loop {
            let first = first_deadline(&rest.entries).at();
            let expires_first = first.is_some_and(|first| deadline.at().is_none_or(|head| first < head));
            tokio::select! {
                biased;
                result = &mut head_result => break result.map_err(SendError::into_batch),
                _ = until(first, pending::<()>()), if expires_first => self.fail_late(&mut rest),
                // After a slow head, the rest may not have the time for a response of its own.
                () = &mut accepted, if cause == DivisionCause::Keyless && !rest.entries.is_empty() => {
                    rest.first_queue = Some(queue.clone());
                    _ = tokio::join!(head_result, self.send_all(vec![rest]));
                    return Vec::new();
                }
            }
        };
        end.keys = rest.entries.iter().filter_map(|entry| entry.id.as_deref().copied()).collect();
        let now = Instant::now();
        match &end.result {
            // The rest follows its head, since the picked broker may store nothing at all.
            Ok(receipt) => rest.first_queue = Some(receipt.queue().clone()),
            Err(_) if end.is_rejected() => return self.separate(rest, end),
            // Neither this error nor its late outcome is true of the rest.
            Err(_) if end.may_be_stored() => {}
            // Only the head is too large.
            Err(error) if error.smaller_batch().is_some() => {}
            // The whole batch would have failed in the same way, except for messages that outlive the head.
            Err(_) => rest.fail_except(&mut end, |entry| {
                deadline.remaining(now) <= plan::MIN_REMAINING
                    && entry.deadline.remaining(now) > plan::MIN_REMAINING
            }),
        }
        self.fail_late(&mut rest);
        if rest.entries.is_empty() { Vec::new() } else { vec![rest] }
    }

    /// Fails the messages of `unsent` that have too little time left for a request.
    fn fail_late(&self, unsent: &mut Sending<'_>) {
        let now = Instant::now();
        let late = unsent.entries.extract_if(.., |entry| is_late(entry, now)).collect();
        self.sender().fail_unsent(late, &SendErrorKind::DeadlineExpired);
    }

    /// Waits until the batch is full, or its delay has passed and it has a permit.
    async fn gather(&self) -> BatchPermit {
        let mut max_delay = self.producer.batcher.limits.max_delay;
        if self.batch.origin != Origin::Send {
            // A long delay would let submitted messages expire unsent. A `send` needs no such limit: with too
            // little time for the delay, it joins no batch.
            max_delay = max_delay.min(self.producer.settings.timeout / 2);
        }
        let permit = async {
            if max_delay.is_zero() {
                // Let other runnable callers join the batch.
                yield_now().await;
            } else {
                sleep(max_delay).await;
            }
            timeout(MAX_PERMIT_WAIT, self.batch.in_flight.wait()).await.ok()
        };
        let permit = tokio::select! {
            permit = permit => permit,
            () = self.batch.is_due.notified() => None,
        };
        match permit {
            Some(permit) => permit,
            // The batch may wait no longer, but still counts as in flight. Otherwise partly filled batches
            // would be sent beside the full ones on a busy link.
            None => self.batch.in_flight.take(),
        }
    }

    fn sender(&self) -> BatchSender<'_> {
        BatchSender { producer: &self.producer, batch: &self.batch, queue: None, runtime: self.runtime }
    }
}

impl Drop for BatchTask {
    fn drop(&mut self) {
        if !self.has_ended
            && let Some(runtime) = self.sender().next_runtime()
        {
            // The runtime has dropped the task, but another runtime has submitted messages to this batch. The
            // new task owns the batch from now on, so this task must not finish the batch.
            return Self::spawn_in(&runtime, &self.producer, &self.batch, Span::none());
        }
        self.sender().finish();
    }
}
