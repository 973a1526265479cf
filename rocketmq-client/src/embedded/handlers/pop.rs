//! Serving POP requests, with long polling.

use std::{future::Future, pin::pin, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Response};
use tokio::time::{Instant, sleep_until, timeout};

use super::{context::BrokerContext, response::record};
use crate::{
    embedded::{
        refusal::RequestRefusal,
        state::{
            deliveries::{Delivery, GroupQueue},
            filter::Filter,
            ordered_deliveries::REVIVE_QUEUE,
            store::{RetainedMessage, Scan},
            topic::{TopicConfig, TopicName},
        },
    },
    message::{properties, stored::StoredRecord},
    protocol::{
        code,
        consume::{
            pop::{OrderCounts, PopRequest, PopResponse, PoppedQueue, StartPosition},
            receipt_handle::{ReceiptHandle, RetryFlag},
        },
        operation::DecodeHeader,
    },
};

/// Returns messages that the group has not received yet, or did not ack in time. If there are none, holds the
/// request until its poll time expires or the client disconnects.
pub(super) async fn pop_message(
    broker: BrokerContext<'_>,
    request: &Command,
    client_closed: impl Future<Output = ()>,
) -> Result<Response, RequestRefusal> {
    let header = PopRequest::decode(request)?;
    let poll_ms = u64::try_from(header.poll_ms).unwrap_or(0);
    let pop = GroupPop::new(broker, header)?;
    let mut response = pop.read()?;
    if response.body.is_empty() && poll_ms > 0 {
        response = pop.wait(timeout(Duration::from_millis(poll_ms), client_closed)).await?;
    }
    let (code, remark) = match response.body.is_empty() {
        true => (code::POLLING_TIMEOUT, "no new message"),
        false => (Code::SUCCESS, "FOUND"),
    };
    let body = response.body.clone();
    Ok(Response { code, remark: Some(remark.into()), header: Box::new(response), body })
}

/// The part of a request that is the same for each read of the queues.
struct GroupPop<'a> {
    broker: BrokerContext<'a>,
    request: PopRequest<'static>,
    max_messages: usize,
    filter: Filter,
    /// The queues of the topic that are read.
    queues: Vec<GroupQueue>,
    /// The queue with the messages that are delivered again.
    retries: GroupQueue,
}

impl<'a> GroupPop<'a> {
    /// Checks the request, and creates the retry topic of the group.
    fn new(broker: BrokerContext<'a>, request: PopRequest<'static>) -> Result<Self, RequestRefusal> {
        let all = request.queue_id == PopRequest::ALL_QUEUES;
        let queue = broker.queue(&request.topic, if all { 0 } else { request.queue_id });
        let config = broker.readable_topic(&request.group, queue, "peeking")?;
        let max_messages = usize::try_from(request.max_messages).ok();
        let Some(max_messages) = max_messages.filter(|max| *max <= MAX_MESSAGES) else {
            let remark = format!("maxMsgNums is {}, not between 0 and {MAX_MESSAGES}", request.max_messages);
            return Err(RequestRefusal::invalid_parameter(remark));
        };
        let filter = Filter::parse(&request.expression, &request.expression_type)?;
        broker.state.filters.record(&request.group, &request.topic, &filter);
        let queue = broker.group_queue(&request.group, queue);
        let retries = GroupQueue { topic: queue.retry_topic(), queue_id: 0, ..queue.clone() };
        if broker.state.store.config(broker.index, &retries.topic).is_none() {
            let topic = TopicName::of_group(&retries.topic)?;
            broker.state.store.create_topic(broker.index, topic, TopicConfig::with_queues(1))?;
        }
        let queues = if all {
            (0..config.read_queues).map(|queue_id| GroupQueue { queue_id, ..queue.clone() }).collect()
        } else {
            vec![queue]
        };
        // The first request fixes where the group begins, also in queues that it takes no message from.
        let offsets = &broker.state.committed_offsets;
        for queue in queues.iter().filter(|queue| offsets.get(&queue.group, queue.key()).is_none()) {
            let start = match request.start {
                StartPosition::Latest if broker.state.has_old_topics => {
                    (broker.state.store.queue_len(queue.key()) - 1).max(0)
                }
                // Real brokers ignore `Latest` while the first message of a queue is in memory
                // (`PopMessageProcessor.getInitOffset`).
                StartPosition::Earliest | StartPosition::Latest => 0,
            };
            offsets.set(&queue.group, queue.key(), start)?;
        }
        Ok(Self { broker, request, max_messages, filter, queues, retries })
    }

    /// Delivers messages of the retry topic first, then those of the queues. Each delivery starts at a
    /// different queue. Ordered messages are not in the retry topic.
    fn read(&self) -> Result<PopResponse, RequestRefusal> {
        // Reading may have been turned off while the request was held.
        self.broker.readable_topic(&self.request.group, self.queues[0].key(), "peeking")?;
        let delivery = self.broker.state.deliveries.begin(self.request.invisible_ms);
        let mut response = PopResponse {
            pop_time: delivery.pop_time,
            invisible_ms: self.request.invisible_ms,
            revive_queue: if self.request.order { REVIVE_QUEUE } else { 0 },
            rest: 0,
            start_offsets: [].into(),
            message_offsets: [].into(),
            order_counts: [].into(),
            body: Bytes::new(),
        };
        let mut body = Vec::new();
        let mut room = self.max_messages;
        let first = usize::try_from(delivery.pop_time).unwrap_or(0) % self.queues.len();
        let queues = self.queues[first..].iter().chain(&self.queues[..first]);
        let retries = (!self.request.order).then_some(&self.retries);
        for queue in retries.into_iter().chain(queues) {
            if room == 0 || body.len() >= MAX_BYTES {
                break;
            }
            // A reset has already moved the committed offset, so just clear its pending flag.
            self.broker.state.committed_offsets.take_reset(&queue.group, queue.key());
            let (start_offset, scan) = match self.request.order {
                true => self.deliver_in_order(queue, delivery, room, &mut response.order_counts)?,
                false => self.deliver(queue, delivery, room)?,
            };
            response.rest += (scan.end_offset - scan.next_offset).max(0);
            if scan.messages.is_empty() {
                continue;
            }
            room -= scan.messages.len();
            let retry = RetryFlag::of_topic(&queue.topic);
            let popped = PoppedQueue { retry, queue_id: queue.queue_id.cast_unsigned() };
            let offsets = scan.messages.iter().map(|message| message.position.queue_offset);
            response.start_offsets.insert(popped, start_offset);
            response.message_offsets.insert(popped, offsets.collect());
            for message in &scan.messages {
                body.extend(Vec::from(&self.record(queue, message, start_offset, delivery)));
            }
        }
        response.body = body.into();
        Ok(response)
    }

    /// Adds up to `room` messages of a queue to a delivery. Returns the offset from which they were read,
    /// too.
    fn deliver(
        &self,
        queue: &GroupQueue,
        delivery: Delivery,
        room: usize,
    ) -> Result<(i64, Scan), RequestRefusal> {
        let state = self.broker.state;
        let mut start_offset = 0;
        let scan = state.deliveries.deliver(queue.clone(), delivery, |next_offset| {
            let known = next_offset.max(state.committed_offsets.get(&queue.group, queue.key()));
            let scan;
            (start_offset, scan) = self.scan(queue, known, room);
            scan
        })?;
        Ok((start_offset, scan))
    }

    /// Like [`deliver`](Self::deliver), for ordered messages. Delivers nothing if the queue is blocked. Adds
    /// the numbers of earlier deliveries to `counts`.
    fn deliver_in_order(
        &self,
        queue: &GroupQueue,
        delivery: Delivery,
        room: usize,
        counts: &mut OrderCounts,
    ) -> Result<(i64, Scan), RequestRefusal> {
        let state = self.broker.state;
        let mut start_offset = 0;
        let delivered =
            state.ordered_deliveries.deliver(queue, delivery, &self.request.attempt_id, || {
                let scan;
                let committed = state.committed_offsets.get(&queue.group, queue.key());
                (start_offset, scan) = self.scan(queue, committed, room);
                scan
            })?;
        let Some((scan, earlier)) = delivered else {
            return Ok((0, Scan { messages: Vec::new(), next_offset: 0, end_offset: 0 }));
        };
        let popped = PoppedQueue { retry: RetryFlag::Normal, queue_id: queue.queue_id.cast_unsigned() };
        counts.insert((popped, None), earlier.iter().copied().min().unwrap_or_default());
        for (message, earlier) in scan.messages.iter().zip(earlier).filter(|(_, earlier)| *earlier > 0) {
            counts.insert((popped, Some(message.position.queue_offset)), earlier);
        }
        state.committed_offsets.set(&queue.group, queue.key(), start_offset)?;
        Ok((start_offset, scan))
    }

    /// Reads up to `room` messages that match, from the offset at which the group continues if it has read
    /// the queue before. Returns the offset of the last scan, too.
    fn scan(&self, queue: &GroupQueue, known: Option<i64>, room: usize) -> (i64, Scan) {
        let store = &self.broker.state.store;
        // A client can commit any offset.
        let mut start_offset = known.map_or(0, |offset| offset.max(0));
        loop {
            let matches = |content: &_| self.filter.matches(content);
            let scan = store.scan(queue.key(), start_offset, room, matches);
            // One scan examines a limited number of messages.
            if !scan.messages.is_empty() || scan.next_offset >= scan.end_offset {
                return (start_offset, scan);
            }
            start_offset = scan.next_offset;
        }
    }

    /// Converts a message to its record in the response. A message from a retry topic gets its original topic
    /// and its handle.
    fn record(
        &self,
        queue: &GroupQueue,
        message: &RetainedMessage,
        start_offset: i64,
        delivery: Delivery,
    ) -> StoredRecord {
        let mut record = record(self.broker, &queue.topic, message);
        if *queue != self.retries {
            return record;
        }
        let handle = ReceiptHandle {
            start_offset,
            pop_time: delivery.pop_time,
            invisible_ms: self.request.invisible_ms,
            revive_queue: 0,
            retry: RetryFlag::of_topic(&queue.topic),
            broker: self.broker.node.name.clone(),
            queue_id: record.queue_id,
            queue_offset: record.queue_offset,
        };
        let mut with_handle = String::new();
        properties::push(&mut with_handle, properties::POP_CK, [&*handle.to_string()]);
        with_handle.push_str(&record.properties);
        // If the handle does not fit in the properties, the message keeps the retry topic, as at brokers
        // before 5.1.
        if i16::try_from(with_handle.len()).is_ok() {
            record.properties = with_handle;
            record.topic = self.request.topic.to_string();
        }
        record
    }

    /// Reads again after each message that arrives, and when a blocked queue is free, until one is delivered,
    /// `timeout` completes or the broker closes.
    async fn wait(&self, timeout: impl Future) -> Result<PopResponse, RequestRefusal> {
        let store = &self.broker.state.store;
        let ordered = &self.broker.state.ordered_deliveries;
        let new = store.arrivals(self.broker.queue(&self.request.topic, self.request.queue_id));
        let retried = store.arrivals(self.retries.key());
        let mut timeout = pin!(timeout);
        loop {
            // Enabled before the read, so that a message that arrives after the read ends the wait.
            let mut new = pin!(new.notified());
            let mut retried = pin!(retried.notified());
            new.as_mut().enable();
            retried.as_mut().enable();
            let changed = ordered.changed();
            let response = self.read()?;
            if !response.body.is_empty() {
                return Ok(response);
            }
            let free_at = if self.request.order { ordered.next_free(&self.queues) } else { None };
            tokio::select! {
                biased;
                _ = &mut timeout => return Ok(response),
                () = new => {}
                () = retried => {}
                () = changed, if self.request.order => {}
                Some(()) = until_free(free_at) => {}
                () = self.broker.state.closing.cancelled() => return Ok(response),
            }
        }
    }
}

/// Completes at `free_at`, and at once if there is no such time.
async fn until_free(free_at: Option<Instant>) -> Option<()> {
    sleep_until(free_at?).await;
    Some(())
}

/// Real brokers' limit on the messages in one response.
const MAX_MESSAGES: usize = 32;
/// Once a response reaches this size, no further queue is read. One more message always fits in the frame.
const MAX_BYTES: usize = 256 << 10;
