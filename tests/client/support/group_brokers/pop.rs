//! Unordered POP: the committed offset advances on delivery, and a message that is not acked in time is
//! copied to a retry topic.

use std::{sync::Arc, time::Duration};

use rocketmq_client::MessageQueue;
use rocketmq_transport::{Command, Response};
use serde_json::Value;
use tokio::{sync::Notify, time::Instant};

use super::{
    Brokers, Record, VERSION_5_1_3, header, ordered_pop::REVIVE_QUEUE, queue_of, size, status, string, text,
};
use crate::support::values::number;

/// A delivery that is not acked.
#[derive(Debug)]
pub(super) struct Lease {
    handle: Handle,
    record: usize,
    until: Instant,
    retry_queue: MessageQueue,
    /// Whether the next delivery counts as a new attempt.
    is_counted: bool,
}

#[derive(Debug, PartialEq, Eq)]
struct Handle {
    queue: MessageQueue,
    offset: usize,
    pop_time: i64,
}

impl Brokers {
    /// The number of deliveries that are neither acked nor returned.
    pub(crate) fn lent(&self) -> usize {
        self.leases.iter().filter(|lease| lease.is_counted).count()
    }

    /// The end of the invisible time of `record`, if it was popped and is not acked.
    pub(crate) fn invisible_until(&self, record: usize) -> Option<Instant> {
        let queue = &self.queues[&self.log[record].queue];
        let ordered = queue.delivery.unacked.get(&queue.records.binary_search(&record).ok()?).copied();
        self.leases.iter().filter(|lease| lease.record == record).map(|lease| lease.until).max().or(ordered)
    }

    /// Whether any message is invisible and may be redelivered.
    pub(crate) fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }

    /// If no message is available for a POP, returns the end of its wait and the notification that can end it
    /// early.
    pub(crate) fn hold_pop(
        &mut self,
        broker: &str,
        pop: &Command,
        deadline: Instant,
    ) -> Option<(Instant, Arc<Notify>)> {
        if text(pop, "order") == "true" {
            return self.hold_in_order(broker, pop, deadline);
        }
        self.revive(broker);
        let is_empty = self.popped_queues(broker, pop).iter().all(|name| {
            let queue = &self.queues[name];
            queue.reset.is_none() && queue.committed == Some(queue.records.len())
        });
        let leases = self.leases.iter().filter(|lease| lease.handle.queue.broker() == broker);
        let until = leases.map(|lease| lease.until).fold(deadline, Instant::min);
        (is_empty && Instant::now() < deadline).then(|| (until, self.changed.clone()))
    }

    pub(super) fn pop(&mut self, broker: &str, request: &Command) -> Response {
        self.revive(broker);
        let mut names = self.popped_queues(broker, request);
        self.rng.shuffle(&mut names);
        if names.is_empty() {
            return status(17, "the topic does not exist");
        }
        let (pop_time, invisible_ms) = (self.now_ms(broker), number(request, "invisibleTime"));
        let (mut room, mut rest, mut body) = (size(request, "maxMsgNums"), 0, Vec::new());
        for name in names {
            let is_retry = name.topic() != text(request, "topic");
            let start = self.pop_offset(&name, is_retry || number(request, "initMode") == 0);
            let (_, next) =
                self.select(&name, start..self.queues[&name].records.len().min(start + room), request);
            let queue = self.queue(&name);
            queue.committed = Some(next);
            (room, rest) = (room - (next - start), rest + queue.records.len() - next);
            for offset in start..next {
                let place = format!("{} {broker} {} {offset}", u8::from(is_retry), name.id());
                let handle = format!("POP_CK\u{1}{start} {pop_time} {invisible_ms} 1 {place}\u{2}");
                body.append(&mut self.encode(&name, offset, handle));
                self.lease(Handle { queue: name.clone(), offset, pop_time }, request);
            }
        }
        if body.is_empty() {
            return status(210, "no new message");
        }
        Response { body: body.into(), ..leased(pop_time, invisible_ms, rest) }
    }

    /// The queues of the topic and of its retry topic.
    fn popped_queues(&self, broker: &str, pop: &Command) -> Vec<MessageQueue> {
        let (topic, retry) = (text(pop, "topic"), retry_queue_of(broker, pop));
        let is_read =
            |name: &&MessageQueue| **name == retry || (name.topic(), name.broker()) == (&topic, broker);
        self.queues.keys().filter(is_read).cloned().collect()
    }

    /// The offset for the next POP, after applying any reset and clamping to the queue's range. For a broker,
    /// the "latest" position is the last message.
    pub(super) fn pop_offset(&mut self, name: &MessageQueue, from_first: bool) -> usize {
        let queue = self.queue(name);
        let end = queue.records.len();
        let initial = if from_first || queue.is_young() { 0 } else { end.saturating_sub(1) };
        queue.reset.take().or(queue.committed).unwrap_or(initial).clamp(queue.first, end)
    }

    fn lease(&mut self, handle: Handle, request: &Command) {
        let Some(&record) = self.queues[&handle.queue].records.get(handle.offset) else { return };
        self.log[record].committed_at = None;
        self.leases.push(Lease {
            record,
            until: Instant::now() + Duration::from_millis(number(request, "invisibleTime").cast_unsigned()),
            retry_queue: retry_queue_of(handle.queue.broker(), request),
            is_counted: text(request, "suspend") != "true",
            handle,
        });
    }

    fn revive(&mut self, broker: &str) {
        let has_ended = |it: &mut Lease| it.handle.queue.broker() == broker && it.until <= Instant::now();
        for lease in Vec::from_iter(self.leases.extract_if(.., has_ended)) {
            self.log[lease.record].committed_at = Some(Instant::now());
            let mut record = self.log[lease.record].clone();
            if !record.properties.contains("1ST_POP_TIME") {
                record.properties += &format!("1ST_POP_TIME\u{1}{}\u{2}", lease.handle.pop_time);
            }
            if !record.is_lost {
                let retries = record.retries + i32::from(lease.is_counted);
                self.store(Record { queue: lease.retry_queue, retries, ..record }).is_returned =
                    !lease.is_counted;
            }
        }
    }

    pub(super) fn ack(&mut self, broker: &str, request: &Command) {
        let handle = handle_of(broker, request);
        if is_ordered(request) {
            self.ack_in_order(&handle.queue, handle.offset, handle.pop_time);
        } else {
            self.end_lease(&handle);
        }
    }

    /// Ends at most one lease. In paused time, an extension and a POP after a reset can produce identical
    /// handles.
    fn end_lease(&mut self, handle: &Handle) {
        if let Some(index) = self.leases.iter().position(|lease| lease.handle == *handle) {
            self.log[self.leases.remove(index).record].committed_at = Some(Instant::now());
            // The simulation's leak check would attribute spare capacity to the client.
            self.leases.shrink_to(4 * self.leases.len());
        }
    }

    pub(super) fn ack_batch(&mut self, broker: &str, request: &Command) {
        let body: Value = serde_json::from_slice(request.body()).expect("JSON");
        for acks in body["acks"].as_array().expect("acks") {
            let [id, start, pop_time] = ["q", "so", "pt"].map(|name| acks[name].as_i64().expect("a number"));
            let queue = match string(&acks["t"]) {
                topic if acks["r"] == "0" => MessageQueue::new(topic, broker, id as u32),
                topic => retry_queue(&string(&acks["c"]), &topic, broker),
            };
            for bit in set_bits(&string(&acks["b"])) {
                let offset = start as usize + bit;
                // Version 5.1.3 confirms the acks of ordered messages, and ignores them.
                if acks["rq"] == REVIVE_QUEUE && self.version != Some(VERSION_5_1_3) {
                    self.ack_in_order(&queue, offset, pop_time);
                } else {
                    self.end_lease(&Handle { queue: queue.clone(), offset, pop_time });
                }
            }
        }
    }

    /// Creates a new lease, even if the old lease has expired.
    pub(super) fn change_invisible_time(&mut self, broker: &str, request: &Command) -> Response {
        if is_ordered(request) {
            return self.change_in_order(broker, request, handle_of(broker, request).pop_time);
        }
        self.ack(broker, request);
        let pop_time = self.now_ms(broker);
        self.lease(Handle { pop_time, ..handle_of(broker, request) }, request);
        self.changed.notify_waiters();
        leased(pop_time, number(request, "invisibleTime"), 0)
    }
}

fn leased(pop_time: i64, invisible_ms: i64, rest: usize) -> Response {
    let fields =
        [("popTime", pop_time), ("invisibleTime", invisible_ms), ("reviveQid", 1), ("restNum", rest as i64)];
    Response { header: Box::new(header(fields)), ..status(0, "") }
}

fn is_ordered(request: &Command) -> bool {
    text(request, "extraInfo").split(' ').nth(3) == Some(&REVIVE_QUEUE.to_string())
}

fn handle_of(broker: &str, request: &Command) -> Handle {
    let pop_time = text(request, "extraInfo").split(' ').nth(1).and_then(|time| time.parse().ok());
    let (queue, offset) = (queue_of(broker, request), size(request, "offset"));
    Handle { queue, offset, pop_time: pop_time.expect("a receipt handle") }
}

fn retry_queue_of(broker: &str, request: &Command) -> MessageQueue {
    retry_queue(&text(request, "consumerGroup"), &text(request, "topic"), broker)
}

/// A retry topic is its own retry topic.
fn retry_queue(group: &str, topic: &str, broker: &str) -> MessageQueue {
    let prefix = format!("%RETRY%{group}_");
    MessageQueue::new(format!("{prefix}{}", topic.trim_start_matches(&prefix)), broker, 0)
}

/// The numbers in a bit set in Base64, where number `n` is bit `n % 8` of byte `n / 8`.
fn set_bits(base64: &str) -> impl Iterator<Item = usize> {
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = base64.chars().filter_map(|digit| DIGITS.find(digit));
    let bits = digits.flat_map(|digit| (0..6).rev().map(move |bit| digit >> bit & 1 == 1));
    // Base64 encodes each byte's highest bit first.
    bits.enumerate().filter(|(_, is_set)| *is_set).map(|(at, _)| at ^ 7)
}
