//! Sending a message in an automatic batch with others.

use std::{pin::Pin, sync::Arc};

use rocketmq_transport::{Certainty, RequestDeadline, Stage, StageClock};
use tokio::{runtime::Handle, time::Instant};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::{
    message::Message,
    producer::{
        outcome::{error::SendError, error_kind::SendErrorKind, part::BatchPart, receipt::SendReceipt},
        policy::{options::SendOptions, plan},
        send::state::{MessageKind, SendState},
        state::{
            ProducerState,
            open_batches::{Batch, BatchEnd, GatheredMessage, OpenBatches},
        },
    },
    protocol::{produce::batch::EncodedBatch, status::StatusClass},
    runtime::tasks::joined,
};

/// Sends a message in a batch, if that is possible.
pub(crate) async fn send_with_others(
    producer: &Arc<ProducerState>,
    batches: &OpenBatches,
    message: Message,
    mut options: SendOptions,
) -> Result<SendReceipt, SendError> {
    let began = Instant::now();
    let deadline =
        options.deadline.unwrap_or_else(|| RequestDeadline::from(began, producer.settings.timeout));
    options.deadline = Some(deadline);
    // Taken before the check, so that a later shutdown waits for this send.
    let in_progress = producer.member.begin();
    let has_options = options != SendOptions { deadline: options.deadline, ..SendOptions::default() };
    let is_accepted =
        !has_options && batches.accepts(&message, deadline.remaining(began)) && may_share(producer, &message);
    let runtime = Handle::try_current().ok().filter(|_| is_accepted);
    let Some(runtime) = runtime else {
        drop(in_progress);
        return send_alone(SendState::new(producer, message, options)).await;
    };
    let message = GatheredMessage { number: 0, message, deadline, in_progress };
    let (membership, sending) = batches.join(message, runtime.id(), |batch| {
        // The attempts of a batch are part of the span of its first message.
        let sending = send_batch(producer.clone(), batch).in_current_span();
        Box::pin(async move {
            let task = AbortOnDropHandle::new(runtime.spawn(sending));
            joined(task.await).flatten()
        })
    });
    if let Some((GatheredMessage { message, in_progress, .. }, _turn)) = membership.alone().await {
        let send = continue_alone(producer, message, options, began);
        drop(in_progress);
        return send_alone(send).await;
    }
    let end = sending.await.expect("the batch has a message, and the runtime of its callers runs");
    let index =
        end.numbers.binary_search(&membership.number).expect("the message is in its batch until its end");
    let part = BatchPart {
        index,
        message_id: end.keys[index],
        bytes: end.messages[index].body().len(),
        budget: deadline.budget(),
        began,
        batch_began: end.began,
    };
    match &end.result {
        Ok(receipt) => Ok(receipt.of_message(&part)),
        Err(error) if may_continue_alone(&end, error, deadline) => {
            let mut send = continue_alone(producer, end.messages[index].clone(), options, began);
            send.message_id = part.message_id;
            send_alone(send).await
        }
        Err(error) => Err(error.of_message(&part)),
    }
}

/// The future is in a box, so that those of messages that share a request are small.
pub(crate) fn send_alone(
    mut send: SendState<'_>,
) -> Pin<Box<dyn Future<Output = Result<SendReceipt, SendError>> + Send + '_>> {
    Box::pin(async move { send.confirmed().await })
}

/// Whether the producer can send `message` as a part of a batch.
fn may_share(producer: &ProducerState, message: &Message) -> bool {
    !producer.member.is_closed()
        && !producer.compressor.as_ref().is_some_and(|compressor| compressor.accepts(message))
        && message.check(producer.settings.max_message_size).is_ok()
}

/// The send of a message that was accepted at `began`, and has left its batch.
fn continue_alone(
    producer: &ProducerState,
    message: Message,
    options: SendOptions,
    began: Instant,
) -> SendState<'_> {
    let mut send = SendState::new(producer, message, options);
    send.is_accepted = true;
    send.clock = StageClock::start(Stage::Admission, began);
    send.clock.enter(Stage::Route, send.now);
    send
}

/// Whether a message with this `deadline` is not stored after the failure of its batch, and may succeed alone.
fn may_continue_alone(batch: &BatchEnd, error: &SendError, deadline: RequestDeadline) -> bool {
    let now = Instant::now();
    let is_rejected = match error.kind() {
        SendErrorKind::Answer { code, remark } => StatusClass::of(*code, remark) == StatusClass::Rejected,
        _ => false,
    };
    let is_stored_nowhere = match error.certainty() {
        Certainty::NotSent => !plan::is_worth_starting(batch.deadline.remaining(now)),
        Certainty::Refused => is_rejected,
        Certainty::Unknown => false,
    };
    batch.keys.len() > 1 && is_stored_nowhere && plan::is_worth_starting(deadline.remaining(now))
}

/// Sends `batch` when it is complete. Returns `None` if all of its messages were withdrawn.
async fn send_batch(producer: Arc<ProducerState>, batch: Arc<Batch>) -> Option<Arc<BatchEnd>> {
    let _turn = batch.gather().await;
    let began = Instant::now();
    let gathered = batch.complete();
    let count = gathered.len();
    let (mut numbers, mut messages) = (Vec::with_capacity(count), Vec::with_capacity(count));
    let mut in_progress = Vec::with_capacity(count);
    let mut deadline = RequestDeadline::never();
    for joined in gathered {
        if joined.deadline.remaining(began) < deadline.remaining(began) {
            deadline = joined.deadline;
        }
        numbers.push(joined.number);
        messages.push(joined.message);
        in_progress.push(joined.in_progress);
    }
    let (message, keys) = match &messages[..] {
        [] => return None,
        [message] => (message.clone(), vec![producer.keys.next(began)]),
        messages => {
            let batch = EncodedBatch::new(messages, &producer.keys, producer.settings.max_message_size);
            let EncodedBatch { message, keys } = batch.expect("each message was checked before it joined");
            (message, keys)
        }
    };
    let options = SendOptions { deadline: Some(deadline), ..SendOptions::default() };
    let mut send = SendState::new(&producer, message, options);
    // The send counts as one of its messages.
    in_progress.pop();
    send.is_accepted = true;
    if keys.len() > 1 {
        send.kind = MessageKind::Batch;
    }
    send.message_id = keys[0];
    let result = send.confirmed().await;
    Some(Arc::new(BatchEnd { numbers, messages, keys, began, deadline, result }))
}
