//! Sending a message in an automatic batch with others.
//!
//! With thousands of callers, the cost of a message is the memory that it touches. So the usual path has a small future without a timer,
//! and all others are in boxes.

use std::{future::poll_fn, pin::Pin, sync::Arc};

use rocketmq_transport::{Certainty, RequestDeadline, Stage, StageClock};
use tokio::{runtime::Handle, time::Instant};
use tracing::{Instrument, Span};

use super::together::{may_share, send_together};
use crate::{
    message::Message,
    producer::{
        outcome::{error::SendError, receipt::SendReceipt},
        policy::{options::SendOptions, plan},
        send::state::SendState,
        state::{
            ProducerState,
            open_batches::{Batch, BatchEnd, BatchOutcome, GatheredMessage, Membership, OpenBatches},
        },
    },
};

/// The send of a message with a request of its own.
type BoxedSend<'p> = Pin<Box<dyn Future<Output = Result<SendReceipt, SendError>> + Send + 'p>>;

/// The send of a message by a producer with automatic batches.
pub(crate) enum AutoSend<'p> {
    Joined(JoinedSend<'p>),
    Alone(BoxedSend<'p>),
}

/// The send of a message that has joined a batch.
pub(crate) struct JoinedSend<'p> {
    producer: &'p Arc<ProducerState>,
    membership: Membership,
    began: Instant,
    deadline: RequestDeadline,
    /// The size of the body.
    bytes: usize,
}

impl<'p> AutoSend<'p> {
    /// Adds `message` to a batch, if that is possible.
    pub(crate) fn begin(
        producer: &'p Arc<ProducerState>,
        batches: &OpenBatches,
        message: Message,
        options: SendOptions,
    ) -> Self {
        let began = Instant::now();
        let deadline =
            options.deadline.unwrap_or_else(|| RequestDeadline::from(began, producer.settings.timeout));
        // Taken before the check, so that a later shutdown waits for this send.
        let in_progress = Some(producer.member.begin());
        let is_accepted = options == SendOptions { deadline: options.deadline, ..SendOptions::default() }
            && !producer.member.is_closed()
            && batches.accepts(&message, deadline.remaining(began))
            && may_share(producer, &message)
            && message.check_content(producer.settings.max_message_size).is_ok();
        let alone = |message| Self::Alone(send_alone(SendState::new(producer, message, options)));
        let Some(runtime) = Handle::try_current().ok().filter(|_| is_accepted).map(|it| it.id()) else {
            return alone(message);
        };
        let bytes = message.body().len();
        match batches.join(GatheredMessage { message, deadline, in_progress, caller: 0 }, runtime, began) {
            Ok(membership) => Self::Joined(JoinedSend { producer, membership, began, deadline, bytes }),
            Err(invalid) => alone(*invalid),
        }
    }

    /// Waits until a broker has stored the message.
    pub(crate) async fn confirmed(&mut self) -> Result<SendReceipt, SendError> {
        let send = match self {
            Self::Joined(send) => &*send,
            Self::Alone(sending) => return sending.await,
        };
        if send.membership.is_first() {
            let alone = send.try_alone();
            if let Some(result) = alone.await {
                return result;
            }
        }
        if let Some((batch, span)) = send.membership.start() {
            send.spawn(batch, span);
        }
        let outcome = poll_fn(|context| send.membership.poll_outcome(context)).await;
        let outcome = outcome.expect("the send of the batch has not panicked, and its runtime runs");
        let index = send.membership.index_in(outcome);
        if may_continue_alone(&outcome.end, send.deadline) {
            let alone = send.repeat_alone(outcome, index);
            return alone.await;
        }
        outcome.end.of_message(index, send.bytes, send.began, send.deadline)
    }
}

impl<'p> JoinedSend<'p> {
    /// Sends the first message of a batch, unless others join it or it has to wait.
    #[inline(never)]
    fn try_alone(&self) -> Pin<Box<impl Future<Output = Option<Result<SendReceipt, SendError>>>>> {
        Box::pin(async move {
            let (GatheredMessage { message, in_progress, .. }, _turn) = self.membership.alone().await?;
            let sending = send_alone(self.continue_alone(message));
            drop(in_progress);
            Some(sending.await)
        })
    }

    #[inline(never)]
    fn spawn(&self, batch: Arc<Batch>, span: Span) {
        tokio::spawn(send_batch(self.producer.clone(), EndOnDrop(batch)).instrument(span));
    }

    #[cold]
    fn repeat_alone(&self, outcome: &BatchOutcome, index: usize) -> BoxedSend<'p> {
        let mut send = self.continue_alone(outcome.failed[index].clone());
        send.message_id = outcome.end.keys[index];
        send_alone(send)
    }

    /// The send of the message after it has left its batch.
    fn continue_alone(&self, message: Message) -> SendState<'p> {
        let options = SendOptions { deadline: Some(self.deadline), ..SendOptions::default() };
        let mut send = SendState::new(self.producer, message, options);
        send.is_accepted = true;
        send.clock = StageClock::start(Stage::Admission, self.began);
        send.clock.enter(Stage::Route, send.now);
        send
    }
}

/// The future is in a box, so that those of messages that share a request are small.
pub(crate) fn send_alone(mut send: SendState<'_>) -> BoxedSend<'_> {
    Box::pin(async move { send.confirmed().await })
}

/// Whether a message with this `deadline` is not stored because its batch has failed, and may succeed alone.
fn may_continue_alone(batch: &BatchEnd, deadline: RequestDeadline) -> bool {
    let Err(error) = &batch.result else { return false };
    let now = Instant::now();
    let has_expired_unsent =
        error.certainty() == Certainty::NotSent && !plan::is_worth_starting(batch.deadline.remaining(now));
    batch.keys.len() > 1
        && (has_expired_unsent || batch.is_rejected())
        && plan::is_worth_starting(deadline.remaining(now))
}

/// Wakes the callers of a batch also if its task panics or is dropped.
struct EndOnDrop(Arc<Batch>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end(None);
    }
}

/// Sends a batch when it is complete, unless all of its callers leave.
async fn send_batch(producer: Arc<ProducerState>, guard: EndOnDrop) {
    let batch = &guard.0;
    let sending = async {
        let _turn = batch.gather().await;
        let (mut gathered, withdrawn) = batch.complete();
        if gathered.is_empty() {
            return None;
        }
        let keys = producer.keys.several(gathered.len(), Instant::now());
        let end = send_together(&producer, &mut gathered, keys, None).await;
        let failed = match end.result {
            Ok(_) => Vec::new(),
            Err(_) => gathered.into_iter().map(|it| it.message).collect(),
        };
        Some(BatchOutcome { end, withdrawn, failed })
    };
    tokio::select! {
        biased;
        () = batch.abandoned() => {}
        outcome = sending => batch.end(outcome),
    }
}
