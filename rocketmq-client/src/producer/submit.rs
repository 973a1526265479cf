//! Submitting messages, which are sent in batches without a wait for each.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use rocketmq_transport::{RequestDeadline, Stage, StageClock};
use tokio::{runtime::Handle, task::coop::consume_budget, time::Instant};
use tracing::Span;

use super::{
    batch::{ordered::QueueTask, sending::may_share, unordered::BatchTask},
    handle::Producer,
    outcome::{attempts::Attempts, error::SendError, error_kind::SendErrorKind, receipt::SendReceipt},
    policy::options::SendOptions,
    send::{history::History, observed::ObservedSend, payload, routing, spec::SendSpec},
    state::{
        ProducerState,
        batch::{BatchEntry, BatchSlot},
        batcher::{Joining, NotJoined},
        permits::SendPermit,
        sharding_keys::PausedKey,
        window::{FullWindow, HeldTurns},
    },
};
use crate::{
    cluster::{routes::PublishRoute, send_window::HEADER_BYTES},
    message::Message,
    protocol::produce::batch,
};

/// The outcome of a message that was [submitted](Producer::submit), as a future.
///
/// A task sends the message, whether this future is polled, kept or dropped. **That task needs a runtime that runs**: a current-thread runtime
/// does so only inside `block_on`, so synchronous code has to [`flush`](Producer::flush) there, or use a runtime with a worker thread. A failure that nobody waits for is logged, and
/// [`Producer::flush`] returns it.
#[derive(Debug)]
#[must_use = "the message is sent in any case, but only this future has its outcome"]
pub struct PendingSend(BatchSlot);

impl Future for PendingSend {
    type Output = Result<SendReceipt, SendError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_outcome(context)
    }
}

impl Producer {
    /// Submits a message, and does not wait until it is stored. Submitted messages share requests, and need no task each.
    ///
    /// Messages of one topic and [sharding key](Message::with_sharding_key) are stored in the order of their submission, also across
    /// retries. Those without a key are stored in any order.
    ///
    /// **A message is submitted when this future returns `Ok`.** Its `timeout` begins then. Before, it waits for room, and for a route that
    /// is not cached. There is room for 32 KiB for each second of the `timeout`, plus what the brokers have confirmed in the last quarter of
    /// it, up to [`max_submitted`](crate::ProducerBuilder::max_submitted). So a slow link or an outage makes this call wait, without a limit of
    /// its own. If a new route has moved its key to
    /// another queue, it waits for the earlier messages of the key. Calls at the same time have no order, and [`send`](Self::send) does not
    /// wait for submitted messages.
    ///
    /// Messages without a key are batched as [`AutoBatch`](crate::AutoBatch) says, with up to 128 requests in flight. For those with a key, each
    /// queue has one batch in flight, and its next request takes all that waits. While that batch is full,
    /// this call waits. So a message waits for at most one request before its own, which counts as
    /// [`Stage::Admission`]: choose a `timeout` above twice the slowest response.
    ///
    /// Each message of a batch keeps its own deadline, and a retry leaves out the expired ones.
    ///
    /// Batches are sent by a task in the runtime of a caller. If that runtime ends, the task moves to that of another caller whose messages
    /// it has, or else they fail as [`SendErrorKind::Interrupted`]. It continues after the drop of the producer, and
    /// [`shutdown`](Self::shutdown) waits for it.
    ///
    /// **A submitted message that fails pauses its key**, so that no later one overtakes it. These fail as [`SendErrorKind::KeyPaused`]
    /// until [`resume_key`](Self::resume_key). Other keys continue, unless 65,536 keys of the topic are paused.
    ///
    /// A batch whose connection is lost is repeated, unless [`Duplicates`](crate::Duplicates) forbids it. The first copies of its messages
    /// are in order. Second copies have the same ids, and can follow later messages.
    ///
    /// A batch that a broker rejects is sent again key by key, and then message by message, so only the keys
    /// of rejected messages are paused. A FIFO topic behind a proxy takes one key in a request, which is
    /// slower with many keys.
    ///
    /// # Errors
    ///
    /// The message is invalid, its key is paused or selects no queue, its topic has no route, or the producer was shut down. The message is not submitted then,
    /// and pauses nothing. [`SendError::message`] returns it, as it does after a failure of the [`PendingSend`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message is not submitted. A submitted message cannot be withdrawn.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::{Message, Producer};
    ///
    /// # async fn doc(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut pending = Vec::new();
    /// for event in ["created", "paid", "shipped"] {
    ///     pending.push(producer.submit(Message::new("events", event).with_sharding_key("order-17")?).await?);
    /// }
    /// for send in pending {
    ///     println!("stored at offset {}", send.await?.queue_offset());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("ordered", "FIFO", "pipelining"))]
    pub async fn submit(&self, mut message: Message) -> Result<PendingSend, SendError> {
        // A caller that always finds room must not keep the batches from its thread.
        consume_budget().await;
        let mut span = None;
        if self.0.is_observed() {
            let send_span = ObservedSend::prepared(&self.0, &mut message).span;
            if !send_span.is_disabled() {
                span = Some(Box::new(send_span));
            }
        }
        let submission = Submission { producer: &self.0, called: Instant::now(), span };
        let message = match submission.try_submit(message) {
            Ok(submitted) => return submitted,
            Err(waiting) => waiting.0,
        };
        Box::pin(submission.submit(message)).await
    }

    /// Waits until all messages that were [submitted](Self::submit) before the call are stored or have failed, whichever handle of the
    /// producer has submitted them. Their batches no longer wait for [`AutoBatch::max_delay`](crate::AutoBatch::max_delay).
    ///
    /// # Errors
    ///
    /// The first failure of a submitted message since the last flush has returned. Only one flush returns it, and others may have failed as
    /// well: each [`PendingSend`] has the outcome of its message.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. The next flush returns the failure.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::{Message, Producer};
    ///
    /// # async fn doc(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// for number in 0..100_000 {
    ///     drop(producer.submit(Message::new("lines", format!("line {number}"))).await?);
    /// }
    /// producer.flush().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn flush(&self) -> Result<(), SendError> {
        self.0.batcher.flush().await
    }

    /// The keys that [`submit`](Self::submit) refuses at the moment, sorted by topic and key.
    #[must_use]
    pub fn paused_keys(&self) -> Vec<PausedKey> {
        self.0.batcher.paused_keys()
    }

    /// Lets [`submit`](Self::submit) accept messages of a paused key again. Returns whether the key was paused.
    ///
    /// To keep the order, submit the failed messages again before any new one. They get new ids. A message whose outcome is unknown can
    /// still be stored after them: [`SendError::late_outcome`] waits for its response.
    pub fn resume_key(&self, topic: &str, key: &str) -> bool {
        self.0.batcher.resume(topic, key)
    }

    /// Resumes all paused keys of all topics, as [`resume_key`](Self::resume_key) does.
    pub fn resume_all_keys(&self) {
        self.0.batcher.resume_all();
    }
}

/// One call of `submit`.
struct Submission<'p> {
    producer: &'p Arc<ProducerState>,
    called: Instant,
    span: Option<Box<Span>>,
}

/// The result of a call, or the message that has to wait. It has the window that is full, if that is the reason.
type JoinAttempt = Result<Result<PendingSend, SendError>, Box<(Message, Option<FullWindow>)>>;

impl<'p> Submission<'p> {
    /// Waits for memory, for the route, for room in the windows, and for the messages of its key in another queue.
    async fn submit(&self, mut message: Message) -> Result<PendingSend, SendError> {
        let (producer, batcher) = (self.producer, &self.producer.batcher);
        let mut permit = Some(batcher.permits.take(batch::size_bound(&message)).await);
        let mut turns = HeldTurns::default();
        loop {
            let route = match producer.client.routes.cached(message.topic(), Instant::now()) {
                Some(route) => route,
                None => {
                    // An old route is returned at once while its lookup is slow. A caller that gave up its turns for that would
                    // never get to use them.
                    let route = turns.release_if_pending(look_up_route(producer, &message)).await;
                    route.map_err(|error| self.failed(&message, error))?
                }
            };
            let finished = batcher.finished.notified();
            let full;
            (message, full) = match self.join(message, &mut permit, &route, &turns, Instant::now()) {
                Ok(submitted) => return submitted,
                Err(waiting) => *waiting,
            };
            match full {
                Some(window) => {
                    if turns.advance(window).await {
                        continue;
                    }
                    // No message can join the open batches until they have been sent.
                    batcher.close_submitted();
                }
                None => turns = HeldTurns::default(),
            }
            finished.await;
        }
    }

    /// Submits or refuses the message, unless it has to wait.
    #[inline(always)]
    fn try_submit(&self, message: Message) -> JoinAttempt {
        let ProducerState { settings, batcher, client, .. } = &**self.producer;
        if let Err(error) = message.check_content(settings.max_message_size) {
            return Ok(Err(self.refuse(message, Stage::Route, SendErrorKind::InvalidMessage(error))));
        }
        let mut permit = batcher.permits.try_take(batch::size_bound(&message));
        match client.routes.cached(message.topic(), self.called) {
            Some(route) if permit.is_some() => {
                self.join(message, &mut permit, &route, &HeldTurns::default(), self.called)
            }
            // The message has to wait for memory or for its route.
            _ => Err(Box::new((message, None))),
        }
    }

    /// Adds the message to a batch, which takes over the `permit`. Its topic has a route, and so is valid.
    #[inline(always)]
    fn join(
        &self,
        message: Message,
        permit: &mut Option<SendPermit<'p>>,
        route: &PublishRoute,
        turns: &HeldTurns,
        now: Instant,
    ) -> JoinAttempt {
        let (producer, batcher) = (self.producer, &self.producer.batcher);
        let refuse = |message, kind| Ok(Err(self.refuse(message, Stage::Admission, kind)));
        // Taken before the check, so that a later shutdown waits for this message.
        let in_progress = producer.member.begin();
        if producer.member.is_closed() {
            return refuse(message, SendErrorKind::Closed);
        }
        let joining =
            if may_share(producer, &message) { Joining::Submitted } else { Joining::SubmittedAlone };
        let queue = match producer.settings.key_routing.queue(route, &message) {
            // Only a key has an order to keep. A message for a lite topic finds its queue again in its own send.
            Ok(_) if message.sharding_key().is_none() => None,
            Ok(queue) => queue,
            Err(error) => {
                return Ok(Err(self.refuse(message, Stage::Route, SendErrorKind::InvalidMessage(error))));
            }
        };
        let mut entry =
            BatchEntry::new(message, now, RequestDeadline::from(now, producer.settings.timeout), in_progress);
        entry.span.clone_from(&self.span);
        let header = if joining == Joining::SubmittedAlone { HEADER_BYTES } else { 0 };
        entry.charge = u32::try_from(entry.size + header).unwrap_or(u32::MAX);
        let joined = match &queue {
            None => batcher.join_unordered(entry, joining, turns),
            Some(queue) => {
                if producer.client.brokers.is_unreachable(route, queue, now) {
                    // Otherwise it would hold up the messages for other brokers.
                    entry.charge = 0;
                }
                batcher.join_ordered(queue, entry, joining, turns)
            }
        };
        let (slot, needs_task) = match joined {
            Ok(joined) => joined,
            Err(returned) => {
                return match *returned {
                    (entry, NotJoined::Paused(kind)) => refuse(entry.message, kind),
                    (entry, NotJoined::Moved) => Err(Box::new((entry.message, None))),
                    (entry, NotJoined::Full(window)) => Err(Box::new((entry.message, Some(window)))),
                };
            }
        };
        if let Some(permit) = permit.take() {
            // The sending task releases the permit in `Batcher::finish`.
            permit.forget();
        }
        if needs_task {
            match queue {
                Some(queue) => QueueTask::spawn(producer.clone(), queue, &Handle::current()),
                None => BatchTask::spawn(producer, &slot.batch, Span::none()),
            }
        }
        Ok(Ok(PendingSend(slot)))
    }

    #[cold]
    fn refuse(&self, message: Message, stage: Stage, kind: SendErrorKind) -> SendError {
        let spec = SendSpec::new(self.producer, message.clone(), SendOptions::default());
        let mut history =
            History::continued(&spec, StageClock::start(stage, self.called), Attempts::default());
        self.failed(&message, history.fail(&spec, kind))
    }

    fn failed(&self, message: &Message, mut error: SendError) -> SendError {
        let span = self.span.as_deref().map_or_else(Span::none, Span::clone);
        ObservedSend::continued(self.producer, message, span).failed(&error);
        error.attach(message.clone());
        error
    }
}

/// Looks up the route as a send does, within a `timeout` of its own.
async fn look_up_route(producer: &ProducerState, message: &Message) -> Result<Arc<PublishRoute>, SendError> {
    let spec = SendSpec::new(producer, message.clone(), SendOptions::default());
    let mut history = History::new(&spec);
    payload::check(&spec).map_err(|kind| history.fail(&spec, kind))?;
    routing::look_up(&spec, &mut history).await.map_err(|kind| history.fail(&spec, kind))
}
