//! The POP request: receiving messages for a consumer group whose position the broker tracks.

mod queue_info;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

pub(crate) use self::queue_info::{OrderCounts, PoppedQueue, QueueInfo};
use super::receipt_handle::{ReceiptHandle, RetryFlag};
use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
    status::POP_TOO_LATE,
};

/// The header of the request (`PopMessageRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PopRequest<'a> {
    pub(crate) group: Cow<'a, str>,
    /// The topic that the messages were sent to. The broker also delivers messages from the group's retry
    /// topic.
    pub(crate) topic: Cow<'a, str>,
    /// [`ALL_QUEUES`](PopRequest::ALL_QUEUES), or one queue of the broker.
    pub(crate) queue_id: i32,
    /// At most 32.
    pub(crate) max_messages: i32,
    /// How long the messages are hidden from the group's other consumers, in milliseconds.
    pub(crate) invisible_ms: i64,
    /// How long the broker may hold the request while there is no message, in milliseconds.
    pub(crate) poll_ms: i64,
    /// The time of the request by the client's clock, from which brokers measure `poll_ms`. With 0 most
    /// brokers use their own clock.
    pub(crate) born_ms: i64,
    pub(crate) start: StartPosition,
    /// The filter: tags separated by `||`, or `*` for every message.
    pub(crate) expression: Cow<'a, str>,
    /// The language of the filter. Empty means `TAG`.
    pub(crate) expression_type: Cow<'a, str>,
    /// Whether the messages of a queue are delivered in their order, each after the previous one was acked.
    pub(crate) order: bool,
    /// For ordered messages: a retried request with the same id receives the same messages again. Empty for
    /// none.
    pub(crate) attempt_id: Cow<'a, str>,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

/// Where a consumer group starts in a topic that it has not consumed before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum StartPosition {
    /// At the first message that is still stored. This is the default.
    #[default]
    Earliest,
    /// After the last message of each queue.
    ///
    /// Java's members start a queue at offset 0 while the broker still has that message in memory. So does
    /// this, if the group has a member of another library or the broker withholds the queue's end.
    Latest,
}

impl PopRequest<'static> {
    /// The `queue_id` of a request for messages of all queues of the broker.
    pub(crate) const ALL_QUEUES: i32 = -1;
}

impl DecodeHeader for PopRequest<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, topic, broker] = command.select(["consumerGroup", "topic", "bname"]);
        let [queue_id, max_messages, start] = command.select(["queueId", "maxMsgNums", "initMode"]);
        let [invisible_ms, poll_ms, born_ms] = command.select(["invisibleTime", "pollTime", "bornTime"]);
        let [expression, expression_type, order, attempt_id] =
            command.select(["exp", "expType", "order", "attemptId"]);
        Ok(Self {
            group: Cow::Owned(group.require()?),
            topic: Cow::Owned(topic.require()?),
            queue_id: queue_id.require()?,
            max_messages: max_messages.require()?,
            invisible_ms: invisible_ms.require()?,
            poll_ms: poll_ms.require()?,
            born_ms: born_ms.parse()?.unwrap_or_default(),
            start: if start.require::<i32>()? == 0 { StartPosition::Earliest } else { StartPosition::Latest },
            expression: Cow::Owned(expression.into_value().unwrap_or_default().into_owned()),
            expression_type: Cow::Owned(expression_type.into_value().unwrap_or_default().into_owned()),
            order: order.value().is_some_and(|value| value.eq_ignore_ascii_case("true")),
            attempt_id: Cow::Owned(attempt_id.into_value().unwrap_or_default().into_owned()),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Header for PopRequest<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", &self.group);
        fields.str("topic", &self.topic);
        fields.int("queueId", self.queue_id.into());
        fields.int("maxMsgNums", self.max_messages.into());
        fields.int("invisibleTime", self.invisible_ms);
        fields.int("pollTime", self.poll_ms);
        fields.int("bornTime", self.born_ms);
        fields.int("initMode", if self.start == StartPosition::Earliest { 0 } else { 1 });
        fields.str("exp", &self.expression);
        fields.str("expType", &self.expression_type);
        fields.bool("order", self.order);
        fields.str("attemptId", &self.attempt_id);
        fields.str("bname", &self.broker);
    }
}

impl Operation for PopRequest<'_> {
    const CODE: Code = code::POP_MESSAGE;
    /// `None` if there is no message. It is an error if the request [is too late](is_too_late), or if the
    /// broker holds too many requests ([`POLLING_FULL`](code::POLLING_FULL)).
    type Response = Result<Option<PopResponse>, FieldError>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        match response.code() {
            Code::SUCCESS => Some(PopResponse::decode(response).map(Some)),
            code::POLLING_TIMEOUT | code::PULL_NOT_FOUND if !is_too_late(response) => Some(Ok(None)),
            _ => None,
        }
    }
}

/// Whether the broker has rejected a request without looking for messages, because its poll time had ended
/// more than half a second before. Only the remark tells this from an idle topic.
pub(crate) fn is_too_late(response: &Command) -> bool {
    response.code() == code::POLLING_TIMEOUT && response.remark().is_some_and(|it| it.contains(POP_TOO_LATE))
}

/// Whether the broker has messages left for the group. A response without messages says so, too: the queues
/// are then locked, the filter rejects their messages, or the group has too many messages without an ack.
pub(crate) fn has_rest(response: &Command) -> bool {
    response.field("restNum").and_then(|rest| rest.parse::<i64>().ok()).is_some_and(|rest| rest > 0)
}

/// A response with messages (`PopMessageResponseHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PopResponse {
    /// The time of the delivery by the broker's clock, in milliseconds since the Unix epoch.
    pub(crate) pop_time: i64,
    pub(crate) invisible_ms: i64,
    /// The queue in which the broker records the delivery. It is 999 for ordered deliveries.
    pub(crate) revive_queue: i32,
    /// The number of messages that are left for the group.
    pub(crate) rest: i64,
    /// The offset from which the broker read each queue. Empty in the oldest form of the response.
    pub(crate) start_offsets: QueueInfo<i64>,
    /// The offsets of the messages of each queue.
    pub(crate) message_offsets: QueueInfo<Vec<i64>>,
    /// For ordered messages: how many times they were delivered before.
    pub(crate) order_counts: OrderCounts,
    /// The messages, in the format of the commit log.
    pub(crate) body: Bytes,
}

/// The parts of a received message that its handle depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PoppedMessage<'a> {
    /// The topic in the stored message.
    pub(crate) topic: &'a str,
    pub(crate) queue_id: u32,
    pub(crate) queue_offset: i64,
    /// The property `POP_CK`, if the message has it.
    pub(crate) handle: Option<&'a str>,
}

impl PopResponse {
    /// The handle of each message (`MQClientAPIImpl.processPopResponse`). `messages` are those of this
    /// response in their order, and `broker` is the name of the broker that sent it.
    ///
    /// # Errors
    ///
    /// The message has a malformed handle, or the response does not list its queue. It cannot be acked then.
    pub(crate) fn receipt_handles<'m>(
        &self,
        broker: &Arc<str>,
        messages: impl IntoIterator<Item = PoppedMessage<'m>>,
    ) -> Vec<Result<ReceiptHandle, FieldError>> {
        // The offset of the first message of each queue, and the number of its messages so far.
        let mut seen: BTreeMap<PoppedQueue, (i64, usize)> = BTreeMap::new();
        let handle = |message: PoppedMessage<'m>| {
            let own = message.handle.map(str::parse::<ReceiptHandle>).transpose()?;
            let retry = own.as_ref().map_or_else(|| RetryFlag::of_topic(message.topic), |own| own.retry);
            let queue = PoppedQueue { retry, queue_id: message.queue_id };
            let (first, count) = seen.entry(queue).or_insert((message.queue_offset, 0));
            let index = *count;
            *count += 1;
            match own {
                Some(own) => Ok(own),
                None => self.handle_from_header(broker, queue, *first, index, message.queue_offset),
            }
        };
        messages.into_iter().map(handle).collect()
    }

    /// The handle of the message with this index and offset in `queue`, whose first message has the offset
    /// `first`.
    fn handle_from_header(
        &self,
        broker: &Arc<str>,
        queue: PoppedQueue,
        first: i64,
        index: usize,
        queue_offset: i64,
    ) -> Result<ReceiptHandle, FieldError> {
        let start_offset = match self.start_offsets.get(&queue) {
            Some(start_offset) => *start_offset,
            None if self.start_offsets.is_empty() => first,
            None => return Err(FieldError::new("startOffsetInfo", None, "the queue of each message")),
        };
        let offsets = self.message_offsets.get(&queue).map_or(&[][..], Vec::as_slice);
        // In a static topic, a record's own offset can differ from its logical offset. Look that up by index
        // instead.
        let listed = if offsets.contains(&queue_offset) { None } else { offsets.get(index) };
        Ok(ReceiptHandle {
            start_offset,
            pop_time: self.pop_time,
            invisible_ms: self.invisible_ms,
            revive_queue: self.revive_queue,
            retry: queue.retry,
            broker: Arc::clone(broker),
            queue_id: queue.queue_id,
            queue_offset: *listed.unwrap_or(&queue_offset),
        })
    }

    /// How many times an ordered message was delivered before. `None` if the response omits the count, in
    /// which case the stored message's count applies.
    pub(crate) fn order_count(&self, handle: &ReceiptHandle) -> Option<i32> {
        let queue = PoppedQueue { retry: handle.retry, queue_id: handle.queue_id };
        let count = self.order_counts.get(&(queue, Some(handle.queue_offset)));
        count.or_else(|| self.order_counts.get(&(queue, None))).copied().filter(|count| *count > 0)
    }
}

impl DecodeHeader for PopResponse {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [pop_time, invisible_ms, revive_queue, rest] =
            command.select(["popTime", "invisibleTime", "reviveQid", "restNum"]);
        let [start_offsets, message_offsets, order_counts] =
            command.select(["startOffsetInfo", "msgOffsetInfo", "orderCountInfo"]);
        Ok(Self {
            pop_time: pop_time.require()?,
            invisible_ms: invisible_ms.require()?,
            revive_queue: revive_queue.require()?,
            rest: rest.require()?,
            start_offsets: queue_info::decode_start_offsets(&start_offsets)?,
            message_offsets: queue_info::decode_message_offsets(&message_offsets)?,
            order_counts: queue_info::decode_order_counts(&order_counts)?,
            body: command.body_bytes(),
        })
    }
}

/// The fields of the response without its body.
impl Header for PopResponse {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("popTime", self.pop_time);
        fields.int("invisibleTime", self.invisible_ms);
        fields.int("reviveQid", self.revive_queue.into());
        fields.int("restNum", self.rest);
        fields.str("startOffsetInfo", &queue_info::encode_start_offsets(&self.start_offsets));
        fields.str("msgOffsetInfo", &queue_info::encode_message_offsets(&self.message_offsets));
        fields.str("orderCountInfo", &queue_info::encode_order_counts(&self.order_counts));
    }
}
