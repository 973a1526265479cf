//! Sends small batches to the queues of both topics in turn, one after the other, and never through a proxy.

use std::{
    num::NonZeroU32,
    sync::{Arc, mpsc},
    time::Duration,
};

use rocketmq_client::{Message, MessageQueue, ProducerBuilder, SendOptions, SendStatus};
use rocketmq_tests::apache::Cluster;
use tokio::{
    runtime::{Builder, Runtime},
    sync::Notify,
    time::sleep,
};

use super::{MAX_ATTEMPTS, QUEUES, now};
use crate::support::setup::{producer, started};

/// The messages of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The time between batches. Each has four messages for the group, with two keys, and one that its
    /// filters exclude.
    pub(crate) pause: Duration,
    pub(crate) handler_time: Duration,
    /// One in so many messages fails in its first attempt.
    pub(crate) failing: Option<u32>,
    /// Whether two in five of those fail in all attempts.
    pub(crate) has_dead_letters: bool,
    /// With 0, the broker chooses the delay of a retry.
    pub(crate) delay_level: u32,
}

/// A message with a receipt.
#[derive(Clone, Debug, Default)]
pub(super) struct Sent {
    pub(super) id: String,
    pub(super) topic: String,
    pub(super) queue: String,
    pub(super) tag: &'static str,
    pub(super) key: u32,
    pub(super) failures: u32,
    pub(super) is_wanted: bool,
    pub(super) at: u128,
}

pub(super) struct Traffic {
    runtime: Option<Runtime>,
    started: Arc<Notify>,
    receipts: mpsc::Receiver<Sent>,
}

impl Traffic {
    /// Creates the topics.
    pub(super) fn new(cluster: &Cluster, group: &str, load: Load) -> Self {
        let topics = ["orders", "refunds"].map(|name| format!("{group}-{name}"));
        for topic in &topics {
            cluster.create_topic(topic, QUEUES / 2).unwrap_or_else(|error| panic!("{error}"));
        }
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("threads can be started");
        let (sender, receipts) = mpsc::channel();
        let sending = keep_sending(producer(cluster.namesrv()), topics, load, sender);
        let started = Arc::new(Notify::new());
        let start = Arc::clone(&started).notified_owned();
        runtime.spawn(async {
            start.await;
            sending.await;
        });
        Self { runtime: Some(runtime), started, receipts }
    }

    /// Later calls have no effect.
    pub(super) fn start(&self) {
        self.started.notify_one();
    }

    /// The messages that were stored since the last call, in that order.
    pub(super) fn receipts(&self) -> impl Iterator<Item = Sent> {
        self.receipts.try_iter()
    }

    pub(super) fn stop(&mut self) {
        self.runtime = None;
    }
}

async fn keep_sending(
    producer: ProducerBuilder,
    topics: [String; 2],
    load: Load,
    receipts: mpsc::Sender<Sent>,
) {
    let producer = started(producer).await;
    for batch in 0..u32::MAX {
        let (topic, tags) = (&*topics[batch as usize % 2], TAGS[batch as usize % 2]);
        let queue = MessageQueue::new(topic, "broker-a", batch % QUEUES / 2);
        let plan = |index: u32| Sent {
            id: String::new(),
            topic: topic.to_owned(),
            queue: format!("{topic}/{}", queue.id()),
            tag: tags[index as usize],
            key: index % 2,
            failures: load.failures(batch * 4 + index),
            is_wanted: index < 4,
            at: now(),
        };
        let planned = [0, 1, 4, 2, 3].map(plan);
        let messages = planned.each_ref().map(|Sent { key, failures, tag, .. }| {
            let body = format!("{key} {} {failures} {}", load.handler_time.as_millis(), load.delay_level);
            Message::new(topic, body).with_tag(*tag)
        });
        let mut options = SendOptions::default();
        // A repeated send would look like a duplicate of the consumer.
        (options.queue, options.attempts) = (Some(queue), Some(NonZeroU32::MIN));
        if let Ok(receipt) = producer.send_batch(&messages, options).await
            && receipt.status() == SendStatus::Stored
        {
            for (sent, id) in planned.into_iter().zip(receipt.message_ids()) {
                receipts.send(Sent { id: id.to_owned(), ..sent }).expect("the runtime ends first");
            }
        }
        sleep(load.pause).await;
    }
}

impl Load {
    fn failures(self, number: u32) -> u32 {
        match self.failing.filter(|&every| number.is_multiple_of(every)) {
            Some(every) if self.has_dead_letters && number / every % 5 % 2 == 1 => MAX_ATTEMPTS,
            Some(_) => 1,
            None => 0,
        }
    }
}

/// The last tag of each topic is wanted only in the other one.
const TAGS: [[&str; 5]; 2] =
    [["paid", "sent", "sent", "paid", "open"], ["open", "open", "open", "open", "paid"]];
