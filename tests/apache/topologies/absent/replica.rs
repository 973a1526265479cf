//! Sharding keys while the route lists only the replica of broker-b.

use std::time::Duration;

use rocketmq_tests::apache::{BrokerSpec, ClusterSpec, Member};
use tokio::time::{Instant, sleep};

use super::{assert_held, queues, queues_while_unlisted, stored};
use crate::support::{
    mqadmin::MqAdmin,
    setup::{BUDGET, RESTART, producer, start, started},
};

const TOPIC: &str = "replicated-keys";

async fn check(version: &'static str) {
    let master = BrokerSpec::new("broker-b");
    let replica = master.clone().with("brokerId", "1").with("brokerRole", "SLAVE");
    let brokers = vec![BrokerSpec::new("broker-a"), master, replica];
    let mut cluster = start(ClusterSpec { version: version.to_owned(), brokers, ..ClusterSpec::default() });
    cluster.create_topic(TOPIC, 4).expect("running brokers");
    let old = started(producer(cluster.namesrv())).await;
    let before = stored(queues(&old, TOPIC, BUDGET).await);
    let unlisted = queues_while_unlisted(&cluster, &old, TOPIC).await;

    cluster.kill(Member::Broker(1)).expect("a running process");
    let mut mqadmin = MqAdmin::start(version, cluster.namesrv());
    let address = cluster.brokers()[1].to_string();
    let began = Instant::now();
    while mqadmin.run(&["topicRoute", "-t", TOPIC]).await.contains(&address) {
        assert!(began.elapsed() < RESTART, "the master is still in the route");
        sleep(Duration::from_millis(200)).await;
    }
    let new = started(producer(cluster.namesrv())).await;
    assert_held(queues(&new, TOPIC, Duration::from_secs(10)).await, &before);
    assert_eq!(stored(unlisted), before);

    // This is the manual's way to end a hold.
    mqadmin.run(&["wipeWritePerm", "-n", &cluster.namesrv().to_string(), "-b", "broker-b"]).await;
    let moved = stored(queues(&new, TOPIC, RESTART).await);
    assert!(moved.iter().all(|(broker, _)| broker == "broker-a"), "{moved:?}");
    assert_eq!(stored(queues(&started(producer(cluster.namesrv())).await, TOPIC, BUDGET).await), moved);

    // The master registers with its own permission.
    cluster.restart(Member::Broker(1)).expect("the broker starts");
    cluster.wait_for_route(TOPIC, |queues| queues.perm == 6).expect("running brokers");
    assert_eq!(stored(queues(&started(producer(cluster.namesrv())).await, TOPIC, BUDGET).await), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_continue_at_a_running_master_and_a_new_producer_holds_those_of_a_stopped_one() {
    for version in ["4.9.7", "5.5.0"] {
        check(version).await;
    }
}
