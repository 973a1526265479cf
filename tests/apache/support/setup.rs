//! The clusters and producers of these tests.

use std::{net::SocketAddr, sync::OnceLock, thread, time::Duration};

use rocketmq_client::{Client, Producer, ProducerBuilder};
use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec, Proxy, wait_for};
use tokio::sync::Mutex;

/// A cluster with default settings, for tests that do not change it.
pub(crate) fn cluster() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| start(ClusterSpec::default()))
}

/// The same for consumers. The timer wheel needs so much memory that a broker cannot take the load of the
/// other tests as well.
pub(crate) fn cluster_for_consumers() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| {
        let broker = serving_consumers("broker-a").with("enablePropertyFilter", "true");
        let broker = broker.with("traceTopicEnable", "true").with("regionId", "eu-1");
        cluster_of(checking_often(broker).with("transactionTimeOut", "1000"))
    })
}

/// [`cluster_for_consumers`] and the address of a proxy in front of it, which clients use as their name
/// server. The broker checks transactions every second. Create a topic before its first use: the proxy
/// remembers that it was missing.
pub(crate) fn proxied() -> (&'static Cluster, SocketAddr) {
    static PROXY: OnceLock<Proxy> = OnceLock::new();
    let cluster = cluster_for_consumers();
    (cluster, PROXY.get_or_init(|| cluster.start_proxy().unwrap_or_else(|error| panic!("{error}"))).address())
}

/// The same with version 4. Its name server can miss a topic that the broker creates by itself, such as a
/// retry topic, while another test creates one. So the broker registers all topics again every few seconds.
pub(crate) fn cluster_of_version_four() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| {
        let brokers = vec![checking_often(BrokerSpec::new("broker-a"))];
        let cluster = start(ClusterSpec { version: "4.9.7".to_owned(), brokers, ..ClusterSpec::default() });
        thread::spawn(|| {
            loop {
                thread::sleep(Duration::from_secs(3));
                CLUSTER.wait().register_again().unwrap_or_else(|error| panic!("{error}"));
            }
        });
        cluster
    })
}

/// Two name servers and two brokers, for tests that stop some of them. The tests use the cluster one after
/// the other, and leave it running.
pub(crate) fn pair() -> &'static Mutex<Cluster> {
    static PAIR: OnceLock<Mutex<Cluster>> = OnceLock::new();
    // A killed broker forgets what its consumers have done since it last saved their offsets.
    let broker = |name| checking_often(serving_consumers(name)).with("flushConsumerOffsetInterval", "1000");
    let brokers = ["broker-a", "broker-b"].map(broker).into();
    let spec = ClusterSpec { name_servers: 2, brokers, ..ClusterSpec::default() };
    PAIR.get_or_init(|| Mutex::new(start(spec)))
}

/// A switch of a running broker that a test has turned. The drop turns it back, also after a panic.
pub(crate) struct ChangedSetting<'a> {
    cluster: &'a Cluster,
    broker: usize,
    undo: String,
}

impl<'a> ChangedSetting<'a> {
    /// Sets `key` to `value`. It must have had the opposite one.
    pub(crate) fn new(cluster: &'a Cluster, broker: usize, key: &str, value: bool) -> Self {
        cluster
            .request(broker, UPDATE_BROKER_CONFIG, &[], &format!("{key}={value}"))
            .expect("a running broker");
        Self { cluster, broker, undo: format!("{key}={}", !value) }
    }
}

impl Drop for ChangedSetting<'_> {
    fn drop(&mut self) {
        let undone = self.cluster.request(self.broker, UPDATE_BROKER_CONFIG, &[], &self.undo);
        assert!(undone.is_ok() || thread::panicking(), "{undone:?}");
    }
}

/// A broker that serves consumers, and recalls delayed messages. Version 5 needs its timer wheel for both.
pub(crate) fn serving_consumers(name: &str) -> BrokerSpec {
    BrokerSpec::new(name).with("timerWheelEnable", "true").with("recallMessageEnable", "true")
}

/// A broker that asks about undecided transactions every second, and for five minutes.
fn checking_often(broker: BrokerSpec) -> BrokerSpec {
    broker.with("transactionCheckInterval", "1000").with("transactionCheckMax", "300")
}

/// A cluster with one broker.
pub(crate) fn cluster_of(broker: BrokerSpec) -> Cluster {
    start(ClusterSpec { brokers: vec![broker], ..ClusterSpec::default() })
}

/// Starts a cluster. A panic has the output of its processes.
pub(crate) fn start(mut spec: ClusterSpec) -> Cluster {
    // Otherwise the idle brokers of the suite would take more than half a processor.
    let slack = Duration::from_millis(15);
    spec.brokers = spec.brokers.into_iter().map(|broker| broker.with_timer_slack(slack)).collect();
    Cluster::start(spec).unwrap_or_else(|error| panic!("{error}"))
}

/// A client with default settings.
pub(crate) fn client(cluster: &Cluster) -> Client {
    client_at(cluster.namesrv())
}

/// The same for the address of a name server or proxy.
pub(crate) fn client_at(namesrv: SocketAddr) -> Client {
    Client::builder().namesrv(&namesrv.to_string()).build().expect("the settings are valid")
}

/// A producer whose timeout is long enough for a busy machine.
pub(crate) fn producer(namesrv: SocketAddr) -> ProducerBuilder {
    Producer::builder("apache-suite").namesrv(&namesrv.to_string()).timeout(BUDGET)
}

/// Builds and starts a producer.
pub(crate) async fn started(builder: ProducerBuilder) -> Producer {
    let producer = builder.build().expect("the settings are valid");
    producer.start().await.expect("the name server runs");
    producer
}

/// Waits until nothing is in use, including heartbeats and tombstones. It blocks.
pub(crate) fn wait_until_idle(producer: &Producer) {
    let check = || {
        let usage = producer.usage();
        if usage.is_idle() { Ok(()) } else { Err(format!("{usage:?}")) }
    };
    wait_for("end of all that is in flight", BUDGET, check).unwrap_or_else(|error| panic!("{error}"));
}

/// Long enough for every send that can succeed.
pub(crate) const BUDGET: Duration = Duration::from_secs(20);
/// Longer than a broker may take to stop and to start again.
pub(crate) const RESTART: Duration = Duration::from_secs(150);

pub(crate) const UPDATE_BROKER_CONFIG: i32 = 25;
