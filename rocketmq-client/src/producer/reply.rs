//! Replies to received requests.

use std::{fmt, time::Duration};

use bytes::Bytes;
use rocketmq_transport::RequestDeadline;

use super::{
    handle::Producer,
    outcome::{error::SendError, receipt::SendReceipt},
    policy::options::SendOptions,
    send::{
        history::{History, invalid},
        observed::ObservedSend,
        spec::{MessageKind, SendSpec},
    },
    state::ProducerState,
};
use crate::{
    message::{
        Message, MessageError,
        properties::{CLUSTER, CORRELATION_ID, MESSAGE_TYPE, REPLY, REPLY_TO_CLIENT, TTL},
        received::ReceivedMessage,
    },
    protocol::produce::push_reply::reply_topic,
    runtime::system::wall_clock,
};

/// The options of one reply.
///
/// # Examples
///
/// ```
/// use rocketmq_client::ReplyOptions;
///
/// let options = ReplyOptions::default().with_property("currency", "EUR");
/// ```
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct ReplyOptions {
    /// The deadline of the whole send. Default: the producer's `timeout`, counted from the start of the send.
    pub deadline: Option<RequestDeadline>,
    /// The reply's properties as name-value pairs, which must follow the rules of
    /// [`Message::with_property`](crate::Message::with_property). Default: none.
    pub properties: Vec<(String, String)>,
}

impl ReplyOptions {
    /// Sets [`deadline`](Self::deadline), which covers the whole send.
    #[must_use]
    pub const fn with_deadline(mut self, deadline: RequestDeadline) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Appends a property to [`properties`](Self::properties). It is validated when the reply is sent.
    #[must_use]
    pub fn with_property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.push((name.into(), value.into()));
        self
    }
}

/// Omits the properties, whose values may be secret.
impl fmt::Debug for ReplyOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyOptions").field("deadline", &self.deadline).finish_non_exhaustive()
    }
}

impl Producer {
    /// Sends `body` as the reply to `request`, a message that a consumer has received.
    ///
    /// The broker forwards the reply to the requester's client, and responds once that client has confirmed
    /// it. Success therefore means that the reply arrived, but not that the requester was still waiting. By
    /// default the broker also stores the reply, in [`SendReceipt::queue`].
    ///
    /// A requester that is not connected gets up to 300 ms to reconnect, unless the request has already
    /// expired by this host's clock.
    ///
    /// The producer can belong to any group. Replying does not acknowledge the request.
    ///
    /// # Errors
    ///
    /// Fails with [`MessageError::NoRequest`] if the message was not sent as a request. The broker responds
    /// with status 1 if the requester's client is not connected to it. Other errors are the same as for
    /// [`send`](Self::send).
    ///
    /// # Cancel safety
    ///
    /// Same as [`send`](Self::send).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::{PopConsumer, Producer};
    ///
    /// # async fn doc(consumer: PopConsumer, producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// let request = consumer.receive().await?;
    /// producer.reply(&request, "42").await?;
    /// request.ack().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn reply(
        &self,
        request: &ReceivedMessage,
        body: impl Into<Bytes>,
    ) -> Result<SendReceipt, SendError> {
        self.reply_with(request, body, ReplyOptions::default()).await
    }

    /// Like [`reply`](Self::reply), with `options`.
    ///
    /// # Errors
    ///
    /// Same as [`reply`](Self::reply). An invalid property is rejected before anything is sent.
    ///
    /// # Cancel safety
    ///
    /// Same as [`send`](Self::send).
    pub async fn reply_with(
        &self,
        request: &ReceivedMessage,
        body: impl Into<Bytes>,
        options: ReplyOptions,
    ) -> Result<SendReceipt, SendError> {
        reply(&self.0, request, body.into(), options).await
    }
}

/// Sends `body` as the reply to `request`.
async fn reply(
    producer: &ProducerState,
    request: &ReceivedMessage,
    body: Bytes,
    options: ReplyOptions,
) -> Result<SendReceipt, SendError> {
    let ReplyOptions { deadline, properties } = options;
    let options = SendOptions { deadline, ..SendOptions::default() };
    let mut message = match reply_message(request, body.clone(), properties) {
        Ok(message) => message,
        Err(error) => {
            let message = Message::new(request.topic(), body);
            return Err(invalid(&SendSpec::new(producer, message, options), error));
        }
    };
    let observed = ObservedSend::prepared(producer, &mut message);
    // Try the broker that stored the request first, since the requester is connected to it.
    let first_broker = Some(request.queue().shared_broker().clone());
    let kind = MessageKind::Reply { is_late: has_expired(request) };
    let spec = SendSpec { kind, first_broker, ..SendSpec::new(producer, message, options) };
    observed.confirmed(&spec, &mut History::new(&spec)).await
}

/// Whether the requester has stopped waiting, by this host's clock.
fn has_expired(request: &ReceivedMessage) -> bool {
    let ttl = request.property(TTL).and_then(|millis| millis.parse().ok()).map(Duration::from_millis);
    ttl.is_some_and(|ttl| wall_clock().duration_since(request.stored_at()).is_ok_and(|age| age > ttl))
}

/// The reply as brokers expect it (`MessageUtil.createReplyMessage`).
fn reply_message(
    request: &ReceivedMessage,
    body: Bytes,
    properties: Vec<(String, String)>,
) -> Result<Message, MessageError> {
    let property =
        |name: &'static str| request.property(name).ok_or(MessageError::NoRequest { property: name });
    let client = property(REPLY_TO_CLIENT)?;
    let correlation_id = property(CORRELATION_ID)?;
    let reply = Message::new(reply_topic(property(CLUSTER)?), body);
    let mut reply =
        properties.into_iter().try_fold(reply, |reply, (name, value)| reply.with_property(name, value))?;
    reply.put_property(MESSAGE_TYPE.into(), REPLY.into());
    reply.put_property(REPLY_TO_CLIENT.into(), client.into());
    reply.put_property(CORRELATION_ID.into(), correlation_id.into());
    if let Some(ttl) = request.property(TTL) {
        reply.put_property(TTL.into(), ttl.into());
    }
    Ok(reply)
}
