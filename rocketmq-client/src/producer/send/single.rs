//! The entry points for sending one message: plain, transactional or one-way. Each builds a [`SendSpec`] for
//! `execute.rs`, unless `auto_batch` passes the message to `batch/auto.rs`.

use std::sync::Arc;

use tracing::Instrument;

use super::{
    execute::{confirmed, execute},
    history::{History, invalid},
    observed::ObservedSend,
    retries::Retries,
    spec::{MessageKind, SendSpec},
};
use crate::{
    message::{Message, MessageError, UniqueKey, properties},
    producer::{
        batch::auto::{AutoSend, send_alone},
        outcome::{
            error::SendError,
            receipt::{OnewayReceipt, SendReceipt},
        },
        policy::{options::SendOptions, retry::Duplicates},
        state::ProducerState,
    },
};

/// Sends a message and waits until a broker has stored it. Inlined, so that the future can be created in
/// place.
#[inline]
pub(crate) async fn send(
    producer: &Arc<ProducerState>,
    message: Message,
    options: SendOptions,
) -> Result<SendReceipt, SendError> {
    if producer.is_observed() {
        let sending = Box::pin(send_observed(producer, message, options));
        return sending.await;
    }
    if producer.batches_sends {
        let mut send = AutoSend::begin(producer, message, options);
        let result = send.confirmed().await;
        producer.measure(1, &result);
        return result;
    }
    let spec = SendSpec::new(producer, message, options);
    let result = confirmed(&spec, &mut History::new(&spec)).await;
    producer.measure(1, &result);
    result
}

/// Like [`send`], with a span, message traces and the `before_send` hook.
async fn send_observed(
    producer: &Arc<ProducerState>,
    mut message: Message,
    options: SendOptions,
) -> Result<SendReceipt, SendError> {
    let observed = ObservedSend::prepared(producer, &mut message);
    let span = observed.span.clone();
    let result = if producer.batches_sends {
        let mut send = span.in_scope(|| AutoSend::begin(producer, message, options));
        send.confirmed().instrument(span).await
    } else {
        send_alone(SendSpec::new(producer, message, options)).instrument(span).await
    };
    observed.record_result(&result);
    result
}

/// Sends the half message of a transaction, which has the id `message_id`.
pub(crate) async fn send_half(
    producer: &ProducerState,
    mut message: Message,
    message_id: UniqueKey,
    options: SendOptions,
) -> Result<SendReceipt, SendError> {
    let mut observed = ObservedSend::prepared(producer, &mut message);
    observed.is_half = true;
    let delay = message.delay_property().map(|property| MessageError::TransactionDelay { property });
    let queues = message.queue_name_property().map(|property| MessageError::TransactionDispatch { property });
    message.put_property(properties::HALF_MESSAGE.into(), "true".into());
    let group = producer.client.routes.namespace().qualify(producer.member.group());
    message.put_property(properties::PRODUCER_GROUP.into(), group.into_owned());
    let spec = SendSpec { kind: MessageKind::Half, message_id, ..SendSpec::new(producer, message, options) };
    if let Some(reason) = delay.or(queues) {
        let error = observed.span.in_scope(|| invalid(&spec, reason));
        observed.failed(&error);
        return Err(error);
    }
    observed.confirmed(&spec, &mut History::new(&spec)).await
}

/// Sends a message without requesting a response.
pub(crate) async fn send_oneway(
    producer: &ProducerState,
    mut message: Message,
) -> Result<OnewayReceipt, SendError> {
    let observed = ObservedSend::prepared(producer, &mut message);
    let options = SendOptions { duplicates: Some(Duplicates::Forbid), ..SendOptions::default() };
    let spec = SendSpec { kind: MessageKind::Oneway, ..SendSpec::new(producer, message, options) };
    let written = async {
        let mut history = History::new(&spec);
        let result = execute(&spec, &mut history, &mut Retries::new(spec.attempts)).await;
        result.map_err(|kind| history.fail(&spec, kind))?;
        let (sent, queue) = history.succeed(&spec);
        Ok(OnewayReceipt { sent, queue })
    };
    let result = written.instrument(observed.span.clone()).await;
    observed.record_result(&result);
    result
}
