//! The path of `Producer::send` with `auto_batch`, called from `send/single.rs`.
//!
//! The caller adds its message to the topic's open batch and waits in a [`BatchSlot`], while a [`BatchTask`]
//! sends the batch. Dropping the slot withdraws the message. If the message cannot be batched, or stays alone
//! in its batch, the caller sends it without a task.
//!
//! With thousands of callers, a message's cost is dominated by the memory that it touches. The common path
//! therefore has a small future without a timer, and all other paths are boxed.

use std::{future::poll_fn, pin::Pin, sync::Arc};

use rocketmq_transport::{RequestDeadline, Stage};
use tokio::{runtime::Handle, task::yield_now, time::Instant};
use tracing::Span;

use super::{
    sending::{may_share, waited},
    unordered::BatchTask,
};
use crate::{
    message::Message,
    producer::{
        outcome::{attempts::Attempts, error::SendError, receipt::SendReceipt},
        policy::options::SendOptions,
        send::{execute::confirmed, history::History, spec::SendSpec},
        state::{
            ProducerState,
            batch::{BatchEntry, BatchSlot},
            batcher::MAX_PERMIT_WAIT,
        },
    },
    protocol::produce::batch,
    runtime::futures::boxed,
};

/// The future of an unbatched send.
type BoxedSend<'p> = Pin<Box<dyn Future<Output = Result<SendReceipt, SendError>> + Send + 'p>>;

/// A send by a producer with `auto_batch`.
pub(crate) enum AutoSend<'p> {
    Joined(JoinedSend<'p>),
    Alone(BoxedSend<'p>),
}

/// The send of a message that has joined a batch.
pub(crate) struct JoinedSend<'p> {
    producer: &'p Arc<ProducerState>,
    slot: BatchSlot,
}

impl<'p> AutoSend<'p> {
    /// Adds `message` to a batch if it is eligible, and otherwise prepares an unbatched send.
    pub(crate) fn begin(producer: &'p Arc<ProducerState>, message: Message, options: SendOptions) -> Self {
        let began = Instant::now();
        let deadline =
            options.deadline.unwrap_or_else(|| RequestDeadline::from(began, producer.settings.timeout));
        // Taken before the check, so that a later shutdown waits for this send.
        let in_progress = producer.member.begin();
        let limits = &producer.batcher.limits;
        let may_join = options == SendOptions { deadline: options.deadline, ..SendOptions::default() }
            && !producer.member.is_closed()
            && batch::size_bound(&message) <= producer.batcher.max_bytes()
            && deadline.remaining(began) > limits.max_delay.saturating_add(MAX_PERMIT_WAIT)
            && message.sharding_key().is_none()
            && may_share(producer, &message)
            && message.check_content(producer.settings.max_message_size).is_ok();
        let alone = |message| Self::Alone(send_alone(SendSpec::new(producer, message, options)));
        let runtime = match Handle::try_current() {
            Ok(runtime) if may_join => runtime.id(),
            // The plain send also reports the error for an invalid message or a closed producer.
            _ => return alone(message),
        };
        let entry = BatchEntry::new(message, began, deadline, in_progress);
        match producer.batcher.join_sent(entry, runtime) {
            Ok(slot) => Self::Joined(JoinedSend { producer, slot }),
            Err(invalid) => alone(invalid.message),
        }
    }

    /// Waits until a broker has stored the message.
    pub(crate) async fn confirmed(&mut self) -> Result<SendReceipt, SendError> {
        let send = match self {
            Self::Joined(send) => &*send,
            Self::Alone(sending) => return sending.await,
        };
        if send.slot.number == 0 && send.producer.batcher.limits.max_delay.is_zero() {
            let alone = send.try_alone();
            if let Some(result) = alone.await {
                return result;
            }
        }
        // The first or the second caller spawns the task, whichever gets here first. The first caller may
        // still be yielding in `try_alone`.
        if send.slot.number <= 1 && send.slot.batch.needs_task() {
            BatchTask::spawn(send.producer, &send.slot.batch, Span::current());
        }
        poll_fn(|context| send.slot.poll_outcome(context)).await
    }
}

impl JoinedSend<'_> {
    /// Sends a batch's first message without spawning a task. Returns `None` if other messages have joined,
    /// or too many of the topic's batches are in flight.
    #[inline(never)]
    fn try_alone(&self) -> Pin<Box<impl Future<Output = Option<Result<SendReceipt, SendError>>>>> {
        Box::pin(async move {
            // Let other runnable callers join the batch.
            yield_now().await;
            let (entry, _permit) = self.slot.batch.take_only()?;
            let (spec, mut history) = waited(self.producer, &entry, Attempts::default());
            let sent = boxed(async move {
                history.enter(Stage::Route);
                let sent = confirmed(&spec, &mut history).await;
                spec.producer.keyless.record(&spec.message, &sent);
                sent
            });
            Some(sent.await)
        })
    }
}

/// Sends a message unbatched. The future is boxed to keep the futures of batched messages small.
pub(crate) fn send_alone(spec: SendSpec<'_>) -> BoxedSend<'_> {
    boxed(async move { confirmed(&spec, &mut History::new(&spec)).await })
}
