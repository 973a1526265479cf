//! The name server keeps the old name of a renamed broker, because the addresses stay alive.

use std::time::Duration;

use rocketmq_tests::apache::Member;
use tokio::time::{sleep, timeout};

use super::failover::{master_and_replica, wait_for_replica};
use crate::support::{
    consumer_cases::{Kind, cases, for_all},
    setup::{BUDGET, UPDATE_BROKER_CONFIG, client_at},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_broker_is_read_at_its_master_behind_the_proxy_and_at_its_replica() {
    let mut cluster = master_and_replica();
    let proxy = cluster.start_proxy().unwrap();
    let ways = ["master", "proxy", "replica"]
        .map(|way| cases(&cluster, &format!("renamed-{way}"), 2, Kind::PULLING));
    let backlogs = for_all(ways.iter().flatten(), async |case| {
        case.started(case.consumer(&case.client())).await.shutdown(BUDGET).await;
        (case, case.send(50).await)
    })
    .await;
    wait_for_replica(&cluster);
    for server in 0..2 {
        cluster
            .request(server, UPDATE_BROKER_CONFIG, &[], "brokerName=broker-b\nbrokerPermission=6")
            .unwrap();
    }
    let lists_both = async {
        while ways[0][0].queues().await.len() < 4 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(3 * BUDGET, lists_both).await.expect("the new name is registered");
    let read = async |way: usize, namesrv| {
        for_all(backlogs.chunks(Kind::PULLING.len()).nth(way).unwrap(), async |(case, sent)| {
            let consumer = case.consumer(&client_at(namesrv));
            case.receive_all(&consumer, sent).await;
            consumer.shutdown(BUDGET).await;
        })
        .await;
    };

    read(1, proxy.address()).await;
    read(0, cluster.namesrv()).await;
    for_all(&ways[0], async |case| assert_eq!(case.committed().await, [Some(50); 4])).await;
    cluster.kill(Member::Broker(0)).unwrap();
    // When the connection closes, the name server removes only one of the master's names.
    cluster.unregister(0, "broker-b").unwrap();
    read(2, cluster.namesrv()).await;
}
