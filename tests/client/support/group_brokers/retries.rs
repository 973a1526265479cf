//! How brokers handle a failed message: as a send-back, or as a copy sent to the group's retry topic or
//! dead-letter queue.
//!
//! A copy can be pulled at once, whatever its delay, unless a test sets [`Brokers::delays_copies`].

use std::time::Duration;

use rocketmq_client::MessageQueue;
use rocketmq_transport::{Command, Response};
use serde_json::json;
use tokio::time::Instant;

use super::{Brokers, Handling, Record, sends::decode_properties, size, status, text, with_body};
use crate::support::values::number;

/// How a broker responds to send-backs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendBacks {
    Accepted,
    /// The broker's store refuses send-backs.
    Refused,
    /// `brokerPermission=4`: the broker refuses send-backs, and routes show its queues as read-only. It still
    /// stores copies of failed messages.
    ReadOnly,
}

impl Brokers {
    pub(super) fn group_settings(&self, broker: &str, request: &Command) -> Response {
        let queues = self.broker(broker).retry_queues;
        with_body(json!({"groupName": text(request, "group"), "retryQueueNums": queues}))
    }

    /// A retry topic that exists keeps its size.
    pub(super) fn create_retry_topic(&mut self, group: &str, broker: &str) {
        let first = retry_queue(group, broker);
        if !self.queues.contains_key(&first) {
            for id in 0..self.broker(broker).retry_queues {
                self.queues.entry(MessageQueue::new(first.topic(), broker, id)).or_default();
            }
        }
    }

    pub(super) fn send_back(&mut self, broker: &str, request: &Command) -> Response {
        let (index, group, settings) = (size(request, "offset"), text(request, "group"), self.broker(broker));
        let record = self.log[index].clone();
        if record.queue.broker() != broker {
            self.violations.push(format!("a message of {} is sent back to {broker}", record.queue));
            return status(0, "");
        }
        match settings.send_backs {
            SendBacks::ReadOnly => return status(16, "the broker takes no messages"),
            _ if settings.retry_queues == 0 => return status(0, ""),
            SendBacks::Refused => return status(1, "MESSAGE_ILLEGAL"),
            SendBacks::Accepted if !self.is_stored(index) => return status(1, "no message at this offset"),
            SendBacks::Accepted => {}
        }
        self.create_retry_topic(&group, broker);
        self.log[index].is_finished = true;
        let id = self.rng.u32(..settings.retry_queues);
        let queue = MessageQueue::new(format!("{RETRY}{group}"), broker, id);
        let copy = Record { queue, retries: record.retries + 1, is_finished: false, ..record };
        self.custodies.add(copy.message, &copy.queue, Handling::Sent);
        let max_retries = text(request, "maxReconsumeTimes").parse().unwrap_or(16);
        if number(request, "delayLevel") < 0 || copy.retries > max_retries {
            self.dead_letters.push(Record { queue: dead_letter_queue(&group, broker), ..copy });
        } else if self.queues.contains_key(&copy.queue) {
            self.store(copy);
        }
        // Otherwise the copy is in a queue that the topic does not have, and nobody can read it.
        status(0, "")
    }

    pub(super) fn view(&mut self, request: &Command) -> Response {
        let index = size(request, "offset");
        let queue = self.log[index].queue.clone();
        match self.queues[&queue].records.binary_search(&index) {
            Ok(offset) => {
                Response { body: self.encode(&queue, offset, String::new()).into(), ..status(0, "") }
            }
            Err(_) => status(1, "can not find message by the offset"),
        }
    }

    /// Gives an ordered member of `group` a lock at `broker`, which it does not renew.
    pub(crate) fn lock_for_ordered_member(&mut self, group: &str, broker: &str) {
        self.locks
            .insert((group.to_owned(), retry_queue(group, broker)), ("0@ordered".into(), Instant::now()));
    }

    /// Whether a record has neither expired nor been lost.
    fn is_stored(&self, index: usize) -> bool {
        let queue = &self.queues[&self.log[index].queue];
        queue.records[queue.first..].contains(&index)
    }

    /// Handles a failed message's copy as an ordinary send, which creates a missing topic. The `RECORD`
    /// property identifies the original.
    pub(super) fn send_copy(&mut self, broker: &str, request: &Command) -> Response {
        let (topic, properties) = (text(request, "b"), text(request, "i"));
        let properties = decode_properties(&properties);
        let original = properties.get("RECORD").and_then(|index| index.parse::<usize>().ok());
        let (Some(original), Some(group)) = (original, topic.strip_prefix(RETRY).or(topic.strip_prefix(DLQ)))
        else {
            self.violations.push(format!("a send to {topic} is not a retry or dead letter: {properties:?}"));
            return status(1, "unexpected");
        };
        let queue = MessageQueue::new(&*topic, broker, number(request, "e").max(0) as u32);
        if queue.id() > 0 && !self.queues.contains_key(&queue) {
            return status(29, "request queueId[] is illegal");
        }
        let retries: i32 = text(request, "j").parse().unwrap_or(0);
        let is_dead = topic.starts_with(DLQ) || retries > text(request, "l").parse().unwrap_or(16);
        let is_diverted = !is_dead && self.has_lock(group, broker);
        if is_diverted {
            // A diverted copy loses its delay level, so the broker reads its timer.
            if properties.get("TIMER_DELIVER_MS").is_some_and(|time| time.parse::<i64>().is_err()) {
                return status(13, "timer message illegal");
            }
            self.violations
                .push(format!("a lock makes the retry of m{} a dead letter", self.log[original].message));
        }
        self.log[original].is_finished = true;
        let copy = Record {
            queue: queue.clone(),
            body: request.body_bytes(),
            sys_flag: number(request, "f") as i32,
            origin: properties.get("RETRY_TOPIC").copied().unwrap_or(&topic).to_owned(),
            retries,
            is_finished: false,
            ..self.log[original].clone()
        };
        self.custodies.add(copy.message, &queue, Handling::Sent);
        let offset = self.queues.get(&queue).map_or(0, |queue| queue.records.len());
        if is_dead || is_diverted {
            self.dead_letters.push(Record { queue: dead_letter_queue(group, broker), ..copy });
        } else if let Some(level) = properties.get("DELAY").filter(|_| self.delays_copies) {
            let level: usize = level.parse().expect("a number");
            self.delayed.push((Duration::from_secs(DELAY_SECONDS[level - 1]), copy));
        } else {
            self.store(copy);
        }
        self.receipt(&queue, offset, 1)
    }

    fn has_lock(&self, group: &str, broker: &str) -> bool {
        self.locks
            .keys()
            .any(|(_, queue)| queue.broker() == broker && self.lock_holder(group, queue).is_some())
    }
}

pub(crate) fn retry_queue(group: &str, broker: &str) -> MessageQueue {
    MessageQueue::new(format!("{RETRY}{group}"), broker, 0)
}

fn dead_letter_queue(group: &str, broker: &str) -> MessageQueue {
    MessageQueue::new(format!("{DLQ}{group}"), broker, 0)
}

const RETRY: &str = "%RETRY%";
const DLQ: &str = "%DLQ%";
/// The delay levels of a broker.
const DELAY_SECONDS: [u64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];
