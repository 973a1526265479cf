//! The task that sends one batch of messages without sharding keys.
//!
//! Callers of `send` or `submit` add messages to a [`Batch`], and one of the callers starts its
//! [`BatchTask`].
//!
//! 1. The task waits for more messages, and for a [`BatchPermit`], which counts a topic's batches in flight.
//! 2. The task sends the messages in one request, or in several if brokers have refused that size, or if the
//!    picked broker may not get the whole batch (`policy/division.rs`).
//! 3. If a request is rejected, its messages are sent one by one.
//! 4. The task's `Drop` marks the batch as finished.

use std::{iter, sync::Arc, time::Duration};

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
    message::queue::MessageQueue,
    producer::{
        policy::division::{Division, DivisionCause},
        state::{
            ProducerState,
            batch::{Batch, Origin},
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
        let division = end.division.take();
        // A broker rejects a whole batch for one bad message. A single message has been tried alone already.
        if division.is_none() && (end.keys.len() == 1 || !end.is_rejected()) {
            sending.deliver_outcome(end);
            return Vec::new();
        }
        let now = Instant::now();
        // A caller may have dropped its `send` during the request, which withdraws the message. Withdrawn
        // messages, and those with too little time left, fail with the shared request's error.
        sending.fail_except(&mut end, |entry| self.batch.is_wanted(entry) && !is_late(entry, now));
        match division {
            Some(division) if sending.entries.len() > 1 => boxed(self.divide(sending, *division)).await,
            _ => self.separate(sending),
        }
    }

    /// Gives each message a request of its own.
    fn separate<'a>(&'a self, mut sending: Sending<'a>) -> Vec<Sending<'a>> {
        sending.entries.drain(..).map(|entry| self.sender().sending(vec![entry])).collect()
    }

    /// Takes one message out of `rest` as the head, which goes to the picked queue. The others do not wait
    /// for the head's response, since they may not have the time for a second one.
    async fn divide<'a>(&'a self, mut rest: Sending<'a>, division: Division) -> Vec<Sending<'a>> {
        let Division { cause, queue } = division;
        let deadline = first_deadline(&rest.entries);
        let (count, bytes) = (rest.entries.len(), rest.entries.iter().map(|entry| entry.size).sum());
        let index = rest.entries.iter().position(|entry| is_keyless(&entry.message)).unwrap_or(0);
        let mut head = self.sender().sending(vec![rest.entries.remove(index)]);
        head.first_queue = Some(queue.clone());
        let preferred = rest.first_queue.take();
        if cause == DivisionCause::Probe {
            // The rest goes to another broker, or else waits for durability like any send.
            return vec![head, rest];
        }
        // In a large burst, later batches wait here for the first response to the earlier ones.
        let _permits = tokio::select! {
            biased;
            () = self.producer.keyless.until_accepted(queue.topic()) => None,
            permits = until(deadline.at(), self.admit_fragments(count, bytes, deadline.budget())) => permits,
        };
        // If the rest has preferred the accepting broker already, the pick has avoided that broker.
        if let Some(broker) = self.producer.keyless.accepting_broker(queue.topic())
            && preferred.is_none_or(|preferred| *preferred.broker() != *broker)
        {
            rest.first_queue = Some(MessageQueue::new(Arc::clone(queue.shared_topic()), broker, queue.id()));
            return vec![rest, head];
        }
        let mut fragments = Vec::from_iter(iter::once(head).chain(self.separate(rest)));
        fragments.iter_mut().for_each(|fragment| fragment.shares_permit = true);
        self.send_all(fragments).await;
        Vec::new()
    }

    /// Waits until a batch may fall apart. It still counts as one send for `max_in_flight`, or else most of
    /// its messages would have to wait for a response before their own request.
    async fn admit_fragments(&self, count: usize, bytes: usize, timeout: Duration) -> impl Sized {
        let unbatched = self.batch.in_flight.unbatch(count, timeout).await;
        match &self.producer.permits {
            Some(permits) => (unbatched, Some(permits.take(bytes).await)),
            None => (unbatched, None),
        }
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
