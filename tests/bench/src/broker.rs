//! Apache's name server and broker, with a producer that stores the messages for consumers.

use std::{cell::Cell, net::SocketAddr, time::Duration};

use rocketmq_client::{Message, Producer};
use rocketmq_tests::{
    apache::{BrokerSpec, Cluster, ClusterSpec},
    relay::Relay,
};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
};

use crate::{
    Result, jvm, messages,
    network::Scenario,
    server::Backend,
    wire::{GROUP, TOPIC, TOPIC_QUEUES},
};

/// The servers end, and their store is removed, when this value is dropped.
pub(crate) struct Broker {
    pub(crate) producer: Producer,
    pub(crate) runtime: Runtime,
    pub(crate) cluster: Cluster,
    relay: Option<Relay>,
    timed_topics: Cell<usize>,
}

impl Broker {
    /// Starts the servers with an empty [`TOPIC`]. The broker has all tiers of the JIT compiler, so it needs
    /// a warm-up.
    pub(crate) fn start(backend: Backend) -> Result<Self> {
        Self::start_with(backend, &jvm::BROKER_OPTIONS)
    }

    /// Starts the servers with the Java options of the tests, followed by `options` for the broker.
    pub(crate) fn start_with(backend: Backend, options: &[&str]) -> Result<Self> {
        // A broker needs its timer wheel to serve POP consumers.
        let has_timers = backend != Backend::Apache;
        let broker = BrokerSpec::new("broker-a").with("timerWheelEnable", has_timers.to_string());
        // Apache's defaults. With the settings of the tests, each commit costs the broker another write, and
        // commits can stall under load. With the defaults, a thread spins once transactions have ceased, so
        // they must be the last load of a broker.
        let broker =
            broker.with("transactionOpBatchInterval", "3000").with("transactionOpMsgMaxSize", "4096");
        let broker = broker.with_options(options.iter().map(|&option| option.to_owned()));
        let is_relayed = backend == Backend::Relayed;
        let broker = if is_relayed { broker.behind_relay() } else { broker };
        let cluster = Cluster::start(ClusterSpec { brokers: vec![broker], ..ClusterSpec::default() })?;
        let relay = is_relayed.then(|| Relay::open(cluster.brokers()[0], Duration::ZERO)).transpose()?;
        cluster.create_topic(TOPIC, TOPIC_QUEUES)?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let producer = Producer::builder(GROUP).namesrv(&cluster.namesrv().to_string());
        Ok(Self {
            producer: producer.timeout(SEND_LIMIT).build()?,
            runtime,
            cluster,
            relay,
            timed_topics: Cell::new(0),
        })
    }

    /// The addresses of the name server and of the broker, as clients use them.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let broker = self.cluster.brokers()[0];
        vec![self.cluster.namesrv(), if self.relay.is_some() { Relay::address(broker) } else { broker }]
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.cluster.process_ids()[0]
    }

    pub(crate) fn relay(&self) -> Result<&Relay> {
        Ok(self.relay.as_ref().ok_or("the broker has no relay")?)
    }

    /// Sets the delay of the relay, and the settings of the broker.
    pub(crate) fn set_scenario(&self, scenario: Scenario) -> Result<()> {
        self.relay()?.set_round_trip(scenario.round_trip());
        self.cluster.request(0, UPDATE_BROKER_CONFIG, &[], &scenario.broker_settings())?;
        Ok(())
    }

    /// Fills the queues of a topic evenly, and waits until all messages can be read.
    pub(crate) fn fill(&self, topic: &str, queues: u32, count: u32) -> Result<()> {
        self.cluster.create_topic(topic, queues)?;
        self.runtime.block_on(messages::store(&self.producer, topic, queues, count))?;
        Ok(self.cluster.wait_for_index()?)
    }

    /// Calls `receive` with the name of a new topic, which meanwhile gets messages with the time of their
    /// send.
    pub(crate) fn with_timed_topic<T>(&self, receive: impl FnOnce(String) -> Result<T>) -> Result<T> {
        let topic = match self.timed_topics.replace(self.timed_topics.get() + 1) {
            0 => messages::TIMED_TOPIC.to_owned(),
            number => format!("{}{number}", messages::TIMED_TOPIC),
        };
        self.cluster.create_topic(&topic, TOPIC_QUEUES)?;
        let mut sender = JoinSet::new();
        sender.spawn_on(messages::send_timed(self.producer.clone(), topic.clone()), self.runtime.handle());
        receive(topic)
    }

    /// The size of the commit log. The id of a new message ends with it.
    pub(crate) fn stored_bytes(&self) -> Result<u64> {
        let receipt = self.runtime.block_on(async { self.producer.send(Message::new(TOPIC, ".")).await })?;
        Ok(u64::from_str_radix(receipt.offset_message_id().get(16..).ok_or("no offset in the id")?, 16)?)
    }
}

/// From Apache's `RequestCode`.
const UPDATE_BROKER_CONFIG: i32 = 25;
const SEND_LIMIT: Duration = Duration::from_secs(60);
