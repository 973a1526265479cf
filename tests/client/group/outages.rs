//! A member that returns from an outage, during which another member may have consumed its queues.

use rocketmq_client::{GroupConsumer, QueuePosition};
use rocketmq_transport::{Certainty, test_support::LogSink};
use tokio::time::sleep;

use crate::support::{
    group_network::{Cluster, Order, ack_all, logged, owned, receive, record_of, run, started, within},
    network::MS,
    processed::Processed,
    sweep,
    values::{MINUTE, SECOND, queue},
};

fn record(consumer: &GroupConsumer, processed: &Processed) {
    let processed = processed.clone();
    drop(run(consumer, move |message| {
        processed.add([record_of(&message)]);
        async { Ok(()) }
    }));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_does_not_repeat_what_its_substitute_has_processed() {
    for (is_paused, outage) in
        sweep::cases([(false, 41_100), (false, 40_000), (false, 42_200), (true, 40_000), (true, 42_200)])
    {
        let (cluster, processed) = (Cluster::with(2, 0), Processed::default());
        let host = cluster.distant_host();
        let members = [started(host.member()).await, started(cluster.distant_host().member()).await];
        members.iter().for_each(|member| record(member, &processed));
        sleep(MINUTE).await;
        let traffic = async {
            for number in 0..240 {
                cluster.fill(&queue(number % 2), 1);
                sleep(250 * MS).await;
            }
        };
        let outage = async {
            sleep(5 * SECOND).await;
            if is_paused {
                members[0].pause_all();
            }
            sleep(2 * SECOND).await;
            host.crash();
            sleep(outage * MS).await;
            assert_eq!(owned(&members[1]), [0, 1]);
            host.path().refuses_connections = false;
            sleep(10 * SECOND).await;
            members[0].resume_all();
        };
        tokio::join!(traffic, outage);
        assert!(within(MINUTE, || cluster.committed(0) + cluster.committed(1) == 240).await);
        let duplicates = processed.duplicates();
        assert_eq!(processed.len() - duplicates, 240);
        assert!(duplicates <= 5, "{duplicates} duplicates, paused: {is_paused}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_that_shuts_down_after_an_outage_keeps_a_later_offset() {
    for order in Order::ALL {
        let (log, cluster) = (LogSink::install(), Cluster::with(1, 10));
        let host = cluster.host();
        let consumer = started(order.of(host.member())).await;
        let first = receive(&consumer).await;
        consumer.pause_all();
        sleep(MINUTE).await;
        host.crash();
        first.ack();
        sleep(10 * SECOND).await;
        cluster.brokers().queue(&queue(0)).committed = Some(7);
        host.path().refuses_connections = false;
        sleep(6 * SECOND).await;
        consumer.shutdown(10 * SECOND).await;
        assert_eq!(cluster.committed(0), 7, "{order:?}");
        assert!(logged(&log, "overtaken"));
    }
}

/// The broker is killed before it has saved the reset, and returns with the member's own earlier commit.
#[tokio::test(start_paused = true)]
async fn a_commit_from_before_a_reset_skips_nothing_after_an_outage() {
    let cluster = Cluster::with(1, 10);
    let host = cluster.host();
    let consumer = started(host.member()).await;
    assert_eq!((ack_all(&consumer).await.len(), cluster.committed(0)), (10, 10));
    consumer.pause_all();
    cluster.brokers().announce_reset(&queue(0), 2);
    assert!(within(5 * SECOND, || cluster.committed(0) == 2).await);
    cluster.brokers().queue(&queue(0)).committed = Some(10);
    host.cut();
    sleep(10 * SECOND).await;
    consumer.resume_all();
    assert_eq!(ack_all(&consumer).await, Vec::from_iter(2..10));
}

#[tokio::test(start_paused = true)]
async fn the_offset_that_choose_start_has_overridden_skips_nothing_after_an_outage() {
    let cluster = Cluster::with(1, 10);
    let host = cluster.host();
    let from_two = async |_| Ok::<_, std::io::Error>(Some(QueuePosition::Offset(2)));
    cluster.brokers().allows_skips = true;
    let consumer = started(host.member().choose_start(from_two)).await;
    assert!(within(5 * SECOND, || cluster.committed(0) == 2).await);
    cluster.brokers().queue(&queue(0)).committed = Some(10);
    host.cut();
    sleep(10 * SECOND).await;
    assert_eq!(ack_all(&consumer).await, Vec::from_iter(2..10));
}

#[tokio::test(start_paused = true)]
async fn a_commit_fails_while_the_broker_is_down() {
    let cluster = Cluster::with(1, 1);
    let host = cluster.host();
    let consumer = started(host.member()).await;
    let delivery = receive(&consumer).await;
    host.crash();
    sleep(2 * SECOND).await;
    delivery.ack();
    let results = consumer.commit().await;
    assert!(results.iter().any(|(name, result)| *name == queue(0) && result.is_err()), "{results:?}");
    assert_eq!(results.into_complete().unwrap_err().certainty(), Certainty::NotSent);

    host.path().refuses_connections = false;
    consumer.commit().await.into_complete().unwrap();
    assert_eq!(cluster.committed(0), 1);
}
