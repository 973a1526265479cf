//! Two brokers behind relays, and the topics of the grid.

use std::{collections::BTreeMap, fmt, net::SocketAddr, thread, time::Duration};

use fastrand::Rng;
use rocketmq_client::{Message, MessageQueue, Producer, SendOptions};
use rocketmq_tests::{
    apache::{BrokerSpec, Cluster, ClusterSpec, Proxy},
    relay::Relay,
};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
    time::interval,
};

use super::QUEUES;
use crate::{Result, jvm, messages, wire::decimal};

/// The messages a second of steady traffic.
pub(super) const RATE: u32 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape {
    Steady,
    /// A backlog in one queue, beside empty ones.
    Hot,
    Backlog,
    /// A backlog of compressed bodies.
    Compressed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub(super) shape: Shape,
    pub(super) queues: u32,
    /// Whether one broker is too slow for its messages to count.
    pub(super) is_half_read: bool,
}

impl Topic {
    pub(super) const COMPRESSED: Self = Self::new(Shape::Compressed, QUEUES[0]);
    pub(super) const WARM_UP: Self = Self::new(Shape::Backlog, QUEUES[1]);

    pub(super) const fn new(shape: Shape, queues: u32) -> Self {
        Self { shape, queues, is_half_read: false }
    }

    /// The topics of the cells whose rate is measured.
    pub(super) fn with_rates() -> impl Iterator<Item = Self> {
        [Shape::Hot, Shape::Backlog]
            .into_iter()
            .flat_map(|shape| QUEUES.map(|queues| Self::new(shape, queues)))
    }

    pub(super) fn name(self) -> String {
        format!("Grid{:?}{}", self.shape, self.queues)
    }

    /// The stored messages that a run can get.
    pub(super) const fn readable(self) -> u32 {
        let stored = match self.shape {
            Shape::Steady => 0,
            Shape::Hot => 128_000,
            Shape::Backlog => 256_000,
            Shape::Compressed => 64_000,
        };
        if self.is_half_read { stored / 2 } else { stored }
    }

    /// The number of queues that have messages.
    pub(super) fn busy_queues(self) -> u32 {
        if self.shape == Shape::Hot { 1 } else { self.queues }
    }

    /// Whether a run lasts to the last message. If Java buffers much of a backlog, it fetches far more or
    /// fewer messages than it handles in any part of the run.
    pub(super) fn is_read_whole(self) -> bool {
        self.busy_queues() * JAVAS_BUFFER >= self.readable() / 10
    }

    /// The brokers have the queues in turn.
    fn to_queue(self, number: u32) -> SendOptions {
        let number = number % self.busy_queues();
        let mut options = SendOptions::default();
        options.queue = Some(MessageQueue::new(self.name(), BROKERS[number as usize % 2], number / 2));
        options
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", format!("{:?}", self.shape).to_lowercase(), self.queues)
    }
}

/// The servers end, and their stores are removed, when this value is dropped.
pub(super) struct GridServers {
    producer: Producer,
    runtime: Runtime,
    relays: Vec<Relay>,
    cluster: Cluster,
}

impl GridServers {
    /// Starts the servers, and stores the backlogs that are needed.
    pub(super) fn start(is_needed: impl Fn(Topic) -> bool) -> Result<Self> {
        let options = jvm::BROKER_OPTIONS.map(str::to_owned);
        let broker = |name| {
            BrokerSpec::new(name)
                .with("timerWheelEnable", "true")
                .with_options(options.clone())
                .behind_relay()
        };
        let cluster =
            Cluster::start(ClusterSpec { brokers: BROKERS.map(broker).into(), ..ClusterSpec::default() })?;
        let relays = cluster.brokers().into_iter().map(|broker| Relay::open(broker, Duration::ZERO));
        let producer = Producer::builder("grid").namesrv(&cluster.namesrv().to_string());
        let servers = Self {
            producer: producer.timeout(Duration::from_secs(60)).build()?,
            runtime: Builder::new_multi_thread().worker_threads(1).enable_all().build()?,
            relays: relays.collect::<Result<_, _>>()?,
            cluster,
        };
        for topic in Topic::with_rates().chain([Topic::COMPRESSED]).filter(|topic| is_needed(*topic)) {
            servers.create(topic)?;
            servers.runtime.block_on(servers.fill(topic))?;
        }
        servers.cluster.wait_for_index()?;
        servers.set_round_trip(ROUND_TRIP);
        Ok(servers)
    }

    pub(super) fn namesrv(&self) -> SocketAddr {
        self.cluster.namesrv()
    }

    pub(super) fn start_proxy(&self) -> Result<Proxy> {
        Ok(self.cluster.start_proxy()?)
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        self.relays.iter().for_each(|relay| relay.set_round_trip(round_trip));
    }

    pub(super) fn set_slow_broker(&self, is_slow: bool) {
        self.relays[1].set_round_trip(if is_slow { SLOW_ROUND_TRIP } else { ROUND_TRIP });
    }

    fn create(&self, topic: Topic) -> Result<()> {
        Ok(self.cluster.create_topic(&topic.name(), topic.queues / 2)?)
    }

    async fn fill(&self, topic: Topic) -> Result<()> {
        let batch = vec![Message::new(topic.name(), messages::body()); BATCH as usize];
        let long = Message::new(topic.name(), text());
        for number in 0..topic.readable() / BATCH {
            if topic.shape != Shape::Compressed {
                self.producer.send_batch(&batch, topic.to_queue(number)).await?;
                continue;
            }
            // The messages of a batch are not compressed.
            let sends = JoinSet::from_iter((0..BATCH).map(|_| {
                let (producer, message) = (self.producer.clone(), long.clone());
                async move { producer.send_with(message, topic.to_queue(number)).await }
            }));
            sends.join_all().await.into_iter().try_for_each(|sent| sent.map(drop))?;
        }
        Ok(())
    }

    /// Creates `topic`, and sends to random queues of it until the result is dropped. The requests of new
    /// consumers are counted.
    pub(super) fn send_steadily(&self, topic: Topic) -> Result<JoinSet<Result<()>>> {
        self.create(topic)?;
        self.relays.iter().for_each(Relay::count_requests);
        let (producer, mut sender) = (self.producer.clone(), JoinSet::new());
        let send = async move {
            let (mut ticks, mut rng) = (interval(Duration::from_secs(1) / RATE), Rng::with_seed(0));
            loop {
                ticks.tick().await;
                let message = Message::new(topic.name(), messages::timed_body()?);
                producer.send_with(message, topic.to_queue(rng.u32(..))).await?;
            }
        };
        sender.spawn_on(send, self.runtime.handle());
        Ok(sender)
    }

    /// The requests of each group to the brokers since the last call.
    pub(super) fn take_requests(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for (group, count) in self.relays.iter().flat_map(Relay::take_request_counts_by_group) {
            *all.entry(group).or_default() += count;
        }
        all
    }

    /// For each group, the mean number of messages that its offsets at the brokers have not passed.
    pub(super) fn mean_lags(&self, groups: &[String], topic: Topic) -> Result<Vec<f64>> {
        let (mut lags, mut rng) = (vec![0.0; groups.len()], Rng::with_seed(0));
        for _ in 0..LAG_SAMPLES {
            for (lag, group) in lags.iter_mut().zip(groups) {
                *lag +=
                    (self.lag(0, group, topic)? + self.lag(1, group, topic)?) as f64 / f64::from(LAG_SAMPLES);
            }
            // A fixed pause could keep step with the commits.
            thread::sleep(Duration::from_millis(rng.u64(..400)));
        }
        Ok(lags)
    }

    fn lag(&self, broker: usize, group: &str, topic: Topic) -> Result<i64> {
        let fields = [("consumerGroup", group), ("topic", &topic.name())];
        let stats = self.cluster.request(broker, GET_CONSUME_STATS, &fields, "")?;
        // The keys of its table are objects, so it is no JSON.
        let sum = |name| {
            let values = stats.split(name).skip(1).filter_map(|rest: &str| decimal::read(rest.as_bytes()));
            values
                .map(|(value, _)| value)
                .reduce(|sum, value| sum + value)
                .ok_or("no offsets in the statistics")
        };
        Ok(sum(r#""brokerOffset":"#)? - sum(r#""consumerOffset":"#)?)
    }
}

/// 8 KiB of rows with random numbers.
fn text() -> String {
    let mut rng = Rng::with_seed(0);
    let rows = (0..256).map(|_| {
        format!(r#"{{"item":{},"cents":{}}},"#, rng.u32(10_000_000..20_000_000), rng.u32(10_000..20_000))
    });
    Vec::from_iter(rows).concat()
}

const BROKERS: [&str; 2] = ["broker-a", "broker-b"];
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(10);
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(200);
/// Messages that are sent at once. Each queue gets the same number of these.
const BATCH: u32 = 200;
/// The messages that Java's consumer buffers for each queue.
const JAVAS_BUFFER: u32 = 1_000;
const LAG_SAMPLES: u32 = 25;
/// From Apache's `RequestCode`.
const GET_CONSUME_STATS: i32 = 208;
