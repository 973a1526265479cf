//! Commits at a broker that runs, but is missing from the routes, as after a restart of the name server.

use rocketmq_client::{MessageQueue, QueuePosition};
use rocketmq_tests::any_consumer::AnyConsumer;
use tokio::time::sleep;

use crate::support::{
    group_network::{Cluster, Fault, GROUP, Host, Order, ack_all, owned, started, within},
    network::COMMIT,
    sweep,
    values::{HOUR, SECOND},
};

/// Broker a has three messages. The topic keeps a route without it, because broker b has a queue too.
fn two_brokers() -> Cluster {
    let cluster = Cluster::with(1, 3);
    cluster.fill(&MessageQueue::new("orders", "b", 0), 0);
    cluster
}

/// A pull consumer that has acked the three messages and committed none, and whose route has lost broker a
/// since.
async fn pull_consumer_without_route(cluster: &Cluster, host: &Host) -> AnyConsumer {
    let builder = host.client().build().expect("valid settings").pull_consumer(GROUP, "orders");
    let consumer =
        builder.start(QueuePosition::Earliest).commit_interval(HOUR).build().expect("valid settings");
    consumer.start().await.expect("running brokers");
    sleep(SECOND).await;
    let consumer = AnyConsumer::Pull(consumer);
    for _ in 0..3 {
        consumer.receive_and_ack().await.expect("a message");
    }
    cluster.brokers().broker_mut("a").is_unlisted = true;
    sleep(40 * SECOND).await;
    assert_eq!(cluster.committed(0), 0);
    consumer
}

#[tokio::test(start_paused = true)]
async fn a_member_commits_and_unlocks_a_queue_that_has_left_the_route() {
    for order in sweep::cases(Order::ALL) {
        let cluster = two_brokers();
        let member = started(order.of(cluster.member()).commit_interval(HOUR)).await;
        sleep(SECOND).await;
        assert_eq!((ack_all(&member).await.len(), cluster.committed(0)), (3, 0));
        cluster.brokers().broker_mut("a").is_unlisted = true;
        assert!(within(40 * SECOND, || owned(&member).len() == 1).await);
        sleep(10 * SECOND).await;
        assert_eq!(cluster.committed(0), 3, "{order:?}");
        assert!(cluster.brokers().locks.keys().all(|(_, queue)| queue.broker() == "b"), "{order:?}");
        cluster.brokers().broker_mut("a").is_unlisted = false;
        assert!(within(40 * SECOND, || owned(&member).len() == 2).await);
        assert!(ack_all(&member).await.is_empty(), "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pull_consumer_makes_its_last_commit_at_a_broker_that_has_left_the_route() {
    let cluster = two_brokers();
    pull_consumer_without_route(&cluster, &cluster.host()).await.shutdown(10 * SECOND).await;
    assert_eq!(cluster.committed(0), 3);
}

/// Another broker may have the address by then, where the offset would skip messages.
#[tokio::test(start_paused = true)]
async fn the_last_address_is_not_dialled_again_for_a_commit() {
    let cluster = two_brokers();
    let host = cluster.host();
    let consumer = pull_consumer_without_route(&cluster, &host).await;
    host.cut();
    sleep(SECOND).await;
    consumer.shutdown(10 * SECOND).await;
    assert_eq!(cluster.committed(0), 0);
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_is_repeated_does_not_dial_the_last_address_either() {
    let cluster = two_brokers();
    let host = cluster.host();
    let consumer = pull_consumer_without_route(&cluster, &host).await;
    host.fail(COMMIT, Fault::Refuse(2, "busy"));
    let replace_broker = async {
        sleep(SECOND / 100).await;
        host.cut();
        host.heal();
    };
    tokio::join!(consumer.shutdown(10 * SECOND), replace_broker);
    assert_eq!(cluster.committed(0), 0);
}
