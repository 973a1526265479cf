//! The request for messages that the producer has gathered, each of which has its own outcome.

use rocketmq_transport::RequestDeadline;
use tokio::time::Instant;

use crate::{
    message::{
        Message, UniqueKey,
        queue::{MessageQueue, RETRY_PREFIX},
    },
    producer::{
        policy::options::SendOptions,
        send::state::{MessageKind, SendState},
        state::{
            ProducerState,
            open_batches::{BatchEnd, GatheredMessage},
        },
    },
    protocol::produce::batch,
};

/// Whether `message` can be a part of a batch, if its size allows it.
pub(super) fn may_share(producer: &ProducerState, message: &Message) -> bool {
    message.delay_property().is_none()
        && message.dispatch_property().is_none()
        && !message.topic().starts_with(RETRY_PREFIX)
        && !producer.compressor.as_ref().is_some_and(|compressor| compressor.accepts(message))
}

/// Sends one or more valid messages with the ids `keys` in one request, until the first of their deadlines.
pub(super) async fn send_together<C>(
    producer: &ProducerState,
    gathered: &mut [GatheredMessage<C>],
    keys: Vec<UniqueKey>,
    queue: Option<MessageQueue>,
) -> BatchEnd {
    let began = Instant::now();
    let limited = gathered.iter().map(|it| it.deadline).filter(|deadline| deadline.at().is_some());
    let deadline = limited.min_by_key(RequestDeadline::at).unwrap_or(RequestDeadline::never());
    let message = match &*gathered {
        [only] => only.message.clone(),
        several => batch::encode(several.iter().map(|it| &it.message), &keys),
    };
    let options = SendOptions { deadline: Some(deadline), queue, ..SendOptions::default() };
    let mut send = SendState::new(producer, message, options);
    send.is_accepted = true;
    send.message_id = keys[0];
    if keys.len() > 1 {
        send.kind = MessageKind::Batch;
        send.has_several_keys = send.message.sharding_key() != gathered[0].message.sharding_key();
    }
    // While the send lasts, it counts as one of its messages.
    gathered[0].in_progress = None;
    let result = send.confirmed().await;
    gathered[0].in_progress = Some(send.in_progress);
    BatchEnd { keys, began, deadline, result }
}
