//! One cell of the grid: a consumer against the broker model, and the workloads that measure it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use fastrand::Rng;
use rocketmq_client::{Client, HandlerError, MessageConsumer, MessageQueue, ReceivedMessage};
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use crate::support::{
    group_brokers::{Capacity, PullResponses},
    group_network::{Cluster, GROUP, Host, member, record_of},
    network::{MS, PULL, lock},
    values::{MINUTE, SECOND, count},
};

/// The rate of steady traffic, in messages per second.
pub(super) const RATE: u32 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Group,
    Pull,
    Pop,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Cell {
    pub(super) kind: Kind,
    pub(super) is_ordered: bool,
    /// Whether the handler gets batches of up to 32 messages.
    pub(super) has_batches: bool,
    /// The total number of queues across all brokers.
    pub(super) queues: u32,
    pub(super) brokers: &'static [&'static str],
    pub(super) round_trip: Duration,
    /// With zero, the handler yields once.
    pub(super) handler_time: Duration,
    pub(super) buffered: Option<usize>,
    pub(super) is_proxied: bool,
}

pub(super) struct Running {
    pub(super) cluster: Cluster,
    pub(super) host: Host,
    cell: Cell,
    client: Client,
    /// When each record was stored.
    stored: Mutex<Vec<Instant>>,
    /// The record and the time of each call of the handler.
    handled: Arc<Mutex<Vec<(usize, Instant)>>>,
}

#[derive(Debug)]
pub(super) struct Steady {
    /// The 90th percentile of the latency from the broker to the handler.
    pub(super) p90: Duration,
    /// Requests per message.
    pub(super) requests: f64,
    /// The mean time until a message is committed.
    pub(super) trail: Duration,
}

impl Cell {
    /// An unordered consumer with default settings, 10 ms away from two brokers.
    pub(super) fn new(kind: Kind, queues: u32) -> Self {
        Self {
            kind,
            is_ordered: false,
            has_batches: false,
            queues,
            brokers: &["a", "b"],
            round_trip: 10 * MS,
            handler_time: Duration::ZERO,
            buffered: None,
            is_proxied: false,
        }
    }

    /// Starts the consumer, and returns once it is waiting for messages.
    pub(super) async fn start(self) -> Running {
        let cluster = Cluster::default();
        cluster.brokers().responses = PullResponses::Apache;
        cluster.brokers().allows_skips = true;
        // With any capacity, the model's servers keep reading however many requests they hold.
        cluster.brokers().backlogs.set_capacity("unused", PULL, Capacity { per_second: 1, max_wait: None });
        (0..self.queues).for_each(|number| cluster.fill(&self.queue(number), 0));
        let host = cluster.host();
        host.path().latency = self.round_trip / 2;
        host.path().is_proxied = self.is_proxied;
        // Without jitter, responses that collide once at the proxy would collide every time.
        host.path().max_latency = if self.is_proxied { 4 } else { 0 };
        let client = host.client().build().expect("valid settings");
        let running =
            Running { cluster, host, cell: self, client, stored: Mutex::default(), handled: Arc::default() };
        macro_rules! spawn {
            ($builder:expr) => {{
                let builder = if self.is_ordered { $builder.ordered() } else { $builder };
                let builder =
                    self.buffered.into_iter().fold(builder, |builder, max| builder.max_buffered(max));
                running.spawn(&builder.build().expect("valid settings")).await
            }};
        }
        match self.kind {
            Kind::Group => spawn!(member(&running.client)),
            Kind::Pull => spawn!(running.client.pull_consumer(GROUP, "orders")),
            Kind::Pop => spawn!(running.client.pop_consumer(GROUP, "orders")),
        }
        running
    }

    fn queue(self, number: u32) -> MessageQueue {
        let brokers = self.brokers.len() as u32;
        MessageQueue::new("orders", self.brokers[(number % brokers) as usize], number / brokers)
    }
}

impl Running {
    async fn spawn(&self, consumer: &impl MessageConsumer) {
        let (handled, time) = (Arc::clone(&self.handled), self.cell.handler_time);
        let handle = move |batch: &[ReceivedMessage]| {
            lock(&handled).extend(batch.iter().map(|message| (record_of(message), Instant::now())));
            async move {
                if time.is_zero() {
                    yield_now().await
                } else {
                    sleep(time).await
                }
                Ok::<_, HandlerError>(())
            }
        };
        drop(if self.cell.has_batches {
            consumer.spawn_batches(count(20), count(32), MS, move |batch: Vec<_>| handle(&batch))
        } else {
            consumer.spawn(count(20), move |message| handle(&[message]))
        });
        let began = Instant::now();
        while let Err(error) = consumer.start().await {
            assert!(began.elapsed() < 5 * MINUTE, "{error}");
            sleep(SECOND).await;
        }
        sleep(3 * SECOND).await;
    }

    /// Waits until the consumer no longer watches the stored offsets of its new queues.
    pub(super) async fn settle(&self) {
        if self.cell.kind != Kind::Pop {
            sleep(40 * SECOND).await;
        }
    }

    pub(super) fn store(&self, queue: u32, messages: usize) {
        self.cluster.fill(&self.cell.queue(queue), messages);
        lock(&self.stored).extend(vec![Instant::now(); messages]);
    }

    /// The number of uncommitted messages.
    pub(super) fn lag(&self) -> usize {
        self.cluster
            .brokers()
            .queues
            .values()
            .map(|queue| queue.records.len() - queue.committed.unwrap_or(0))
            .sum()
    }

    /// Waits until the handler has received each message exactly once.
    pub(super) async fn drained(&self) {
        let (began, stored) = (Instant::now(), lock(&self.stored).len());
        while lock(&self.handled).len() < stored && began.elapsed() < 5 * MINUTE {
            sleep(100 * MS).await;
        }
        let mut records = Vec::from_iter(lock(&self.handled).iter().map(|(record, _)| *record));
        records.sort_unstable();
        assert!(records.into_iter().eq(0..stored), "{:?}", self.cell);
    }

    /// Stores messages in random queues for five seconds.
    pub(super) async fn steady(&self) -> Steady {
        let (mut rng, messages, mut lag) = (Rng::with_seed(1), 5 * RATE, 0);
        let before = self.cluster.brokers().requests;
        for _ in 0..messages {
            self.store(rng.u32(..self.cell.queues), 1);
            sleep(SECOND / RATE).await;
            lag += self.lag() as u32;
        }
        let requests = (self.cluster.brokers().requests - before) as f64 / f64::from(messages);
        self.drained().await;
        let stored = lock(&self.stored);
        let mut delays = Vec::from_iter(lock(&self.handled).iter().map(|(record, at)| *at - stored[*record]));
        delays.sort_unstable();
        Steady { p90: delays[delays.len() * 9 / 10], requests, trail: SECOND / RATE * lag / messages }
    }

    /// Stores `messages` in each of `busy` queues. Returns the consumption rate relative to Java's, which is
    /// limited by the round trip or by an ordered handler.
    pub(super) async fn backlog(&self, busy: u32, messages: usize) -> f64 {
        sleep(SECOND).await;
        let began = Instant::now();
        (0..busy).for_each(|queue| self.store(queue, messages));
        self.drained().await;
        let (_, ended) = *lock(&self.handled).last().expect("a message");
        let of_response = self.cell.round_trip.max(32 * self.cell.handler_time);
        (of_response * (messages / 32) as u32).div_duration_f64(ended - began)
    }

    /// The longest time for which a queue had a message available but delivered nothing.
    pub(super) fn longest_pause(&self) -> Duration {
        let (brokers, stored, mut last) = (self.cluster.brokers(), lock(&self.stored), BTreeMap::new());
        let pause = |&(record, at): &(usize, Instant)| {
            let before = last.insert(&brokers.log[record].queue, at);
            at - before.map_or(stored[record], |before| before.max(stored[record]))
        };
        lock(&self.handled).iter().map(pause).max().unwrap_or_default()
    }

    pub(super) async fn end(self) {
        self.client.shutdown(SECOND).await;
    }
}
