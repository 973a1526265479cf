//! A POP consumer with a broker that leaves the route and returns.

use rocketmq_client::{MessageQueue, StartPosition};
use tokio::time::sleep;

use crate::support::{
    group_network::{Cluster, GROUP, within},
    values::{MINUTE, SECOND},
};

#[tokio::test(start_paused = true)]
async fn the_idle_poll_of_a_quiet_broker_does_not_delay_one_that_has_returned() {
    let mut delayed = Vec::new();
    // After a minute, the consumer ends the task that polls the broker.
    for absence in [60, 65, 70, 150, 165] {
        let (cluster, returning) = (Cluster::with(1, 0), MessageQueue::new("orders", "b", 0));
        cluster.fill(&returning, 0);
        let host = cluster.host();
        let builder = host.client().build().unwrap().pop_consumer(GROUP, "orders");
        let consumer = builder.start(StartPosition::Earliest).build().unwrap();
        let receiving = tokio::spawn(async move { consumer.receive().await.unwrap() });
        sleep(SECOND).await;
        cluster.brokers().broker_mut("b").is_unlisted = true;
        sleep(absence * SECOND).await;
        cluster.brokers().broker_mut("b").is_unlisted = false;
        host.path().name_servers.clear();
        cluster.fill(&returning, 1);
        assert!(within(MINUTE, || !host.path().name_servers.is_empty()).await, "a lookup finds the broker");
        if !within(6 * SECOND, || receiving.is_finished()).await {
            delayed.push(absence);
        }
        drop(receiving.await.unwrap());
    }
    assert_eq!(delayed, [0; 0]);
}
