//! Tests of the harness: it ends all its processes, and reports why one did not start.

use std::path::Path;

use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec, HarnessError, Member};

use crate::support::setup::{BUDGET, client, start};

#[test]
fn dropping_a_cluster_ends_all_its_processes() {
    let brokers = vec![BrokerSpec::new("broker-a"), BrokerSpec::new("broker-b")];
    let mut cluster = Cluster::start(ClusterSpec { brokers, ..ClusterSpec::default() }).expect("it starts");
    cluster.kill(Member::NameServer(0)).expect("a running process");
    cluster.restart(Member::NameServer(0)).expect("its port is free");
    cluster.freeze(Member::Broker(1)).expect("a running process");
    let running = |id: &u32| Path::new("/proc").join(id.to_string()).exists();
    let ids = cluster.process_ids();
    assert_eq!(ids.iter().filter(|id| running(id)).count(), 3);
    drop(cluster);
    assert_eq!(ids.iter().filter(|id| running(id)).count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_that_a_name_server_does_not_update_is_registered_again() {
    for version in ["5.5.0", "4.9.7"] {
        let cluster = start(ClusterSpec { version: version.to_owned(), ..ClusterSpec::default() });
        cluster.create_topic("outdated", 2).expect("a running broker");
        // The route now differs from the broker's settings under the same data version, as after two changes
        // at once.
        cluster.wipe_write_permission("broker-a").expect("a running name server");
        cluster.create_topic("outdated", 2).expect("a running broker");
        let route = client(&cluster).admin().timeout(BUDGET).route("outdated").await.expect("it exists");
        assert!(route[0].is_writable, "{version}");
    }
}

#[test]
fn the_error_of_a_broker_that_does_not_start_has_its_output() {
    let brokers = vec![BrokerSpec::new("broker-a").with("brokerRole", "SLAVE")];
    let error =
        Cluster::start(ClusterSpec { brokers, ..ClusterSpec::default() }).expect_err("number 0 is a master");
    assert!(matches!(error, HarnessError::Ended { .. }), "{error}");
    assert!(error.to_string().contains("brokerId must be > 0"), "{error}");
}
