//! Submitting messages, which are stored in order without a wait for each.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use rocketmq_transport::{RequestDeadline, Stage, StageClock};
use tokio::{sync::oneshot, time::Instant};
use tracing::Span;

use super::{
    batch::ordered::LineSender,
    handle::Producer,
    outcome::{error::SendError, error_kind::SendErrorKind, receipt::SendReceipt},
    policy::options::SendOptions,
    send::{observed::ObservedSend, state::SendState},
    state::{
        ProducerState,
        lines::{Pushed, Submitted, Submitter},
    },
};
use crate::{
    cluster::routes::PublishRoute,
    message::{Message, MessageError},
    protocol::produce::batch,
};

/// The outcome of a message that was [submitted](Producer::submit), as a future.
///
/// The message is sent whether the future is polled, kept or dropped. A failure that nobody waits for is logged, and pauses its key.
#[derive(Debug)]
#[must_use = "the message is sent in any case, but only this future has its outcome"]
pub struct PendingSend(oneshot::Receiver<Result<SendReceipt, SendError>>);

impl Future for PendingSend {
    type Output = Result<SendReceipt, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|outcome| outcome.expect("a line ends each of its messages"))
    }
}

impl Producer {
    /// Submits a message with a [sharding key](Message::with_sharding_key), and does not wait until it is stored. The messages of one
    /// topic and key are stored in the order of their submission, also across retries.
    ///
    /// **A message is submitted when this future returns `Ok`.** Its `timeout` begins then. Before, it waits for room under
    /// [`max_submitted`](crate::ProducerBuilder::max_submitted), and for a route that is not cached. If a new route has moved its key to
    /// another queue, it waits for the earlier messages of the key. Calls at the same time have no order, and [`send`](Self::send) does not
    /// wait for submitted messages.
    ///
    /// Each queue has one batch in flight, with the sizes of [`AutoBatch`](crate::AutoBatch) and without its delay. The wait for earlier
    /// batches counts as [`Stage::Admission`]. A message can fail up to a tenth of its `timeout` early, with the first one of its batch.
    /// Batches are sent by a task in the runtime of a caller. It continues after the drop of the producer, and
    /// [`shutdown`](Self::shutdown) waits for it.
    ///
    /// **A submitted message that fails pauses its key**, so that no later one overtakes it. These fail as [`SendErrorKind::KeyPaused`]
    /// until [`resume_key`](Self::resume_key). Other keys continue, unless 65,536 keys of the topic are paused.
    ///
    /// A batch whose connection is lost is repeated, unless [`Duplicates`](crate::Duplicates) forbids it. The first copies of its messages
    /// are in order. Second copies have the same ids, and can follow later messages.
    ///
    /// # Errors
    ///
    /// The message is invalid or has no sharding key, its key is paused, its topic has no route, or the producer was shut down. The message
    /// is not submitted then, and pauses nothing.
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
        let observed = ObservedSend::prepared(&self.0, &mut message);
        let submitted = submit(&self.0, message, &observed.span).await;
        submitted.inspect_err(|error| observed.end::<SendReceipt>(&Err(error.clone())))
    }

    /// Lets [`submit`](Self::submit) accept messages of a paused key again. Returns whether the key was paused.
    ///
    /// To keep the order, submit the failed messages again before any new one. They get new ids. A message whose outcome is unknown can
    /// still be stored after them: [`SendError::late_outcome`] waits for its response.
    pub fn resume_key(&self, topic: &str, key: &str) -> bool {
        self.0.lines.resume(topic, key)
    }

    /// Resumes all paused keys of all topics, as [`resume_key`](Self::resume_key) does.
    pub fn resume_all_keys(&self) {
        self.0.lines.resume_all();
    }
}

async fn submit(
    producer: &Arc<ProducerState>,
    mut message: Message,
    span: &Span,
) -> Result<PendingSend, SendError> {
    let called = Instant::now();
    let refuse = |message, stage, kind| {
        let mut send = SendState::new(producer, message, SendOptions::default());
        send.clock = StageClock::start(stage, called);
        Err(send.fail(kind))
    };
    let checked = message.check_content(producer.settings.max_message_size);
    if let Err(error) = checked.and(message.sharding_key().ok_or(MessageError::ShardingKeyMissing)) {
        return refuse(message, Stage::Route, SendErrorKind::InvalidMessage(error));
    }
    let permit = producer.lines.permits.take(batch::size_bound(&message)).await;
    loop {
        let route = match producer.client.routes.cached(message.topic(), Instant::now()) {
            Some(route) => route,
            None => Box::pin(look_up_route(producer, &message)).await?,
        };
        let queue = route.queue_of_key(message.sharding_key().unwrap_or_default());
        // Taken before the check, so that a later shutdown waits for this message.
        let in_progress = Some(producer.member.begin());
        if producer.member.is_closed() {
            return refuse(message, Stage::Admission, SendErrorKind::Closed);
        }
        let (began, (outcome, pending)) = (Instant::now(), oneshot::channel());
        let (id, deadline) =
            (producer.keys.next(began), RequestDeadline::from(began, producer.settings.timeout));
        let caller = Submitter { id, began, span: span.clone(), outcome };
        let finished = producer.lines.finished.notified();
        message = match producer.lines.push(&queue, Submitted { message, deadline, in_progress, caller }) {
            Pushed::Moved(moved) => moved.message,
            Pushed::Paused(paused, kind) => return refuse(paused.message, Stage::Admission, kind),
            pushed @ (Pushed::First | Pushed::Behind) => {
                permit.forget();
                if matches!(pushed, Pushed::First) {
                    LineSender::spawn(producer.clone(), queue);
                }
                return Ok(PendingSend(pending));
            }
        };
        finished.await;
    }
}

/// Looks up the route as a send does, within a `timeout` of its own.
async fn look_up_route(producer: &ProducerState, message: &Message) -> Result<Arc<PublishRoute>, SendError> {
    let mut send = SendState::new(producer, message.clone(), SendOptions::default());
    send.prepare(None).map_err(|kind| send.fail(kind))?;
    send.look_up_route().await.map_err(|kind| send.fail(kind))
}
