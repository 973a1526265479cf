//! What `commit` and `Client::shutdown` report is what the broker has stored.

use rocketmq_client::{OffsetError, PullConsumer, QueuePosition};
use tokio::time::sleep;

use super::vocabulary::{Kind, Settings, ack_rest, test_for};
use crate::support::{
    group_brokers::MIN_OFFSET,
    group_network::{Cluster, Fault, GROUP, Host, started},
    network::COMMIT,
    values::{SECOND, queue},
};

const FIRST: [QueuePosition; 2] = [QueuePosition::Earliest, QueuePosition::Offset(0)];

/// A queue with ten messages, which the group has consumed.
fn consumed() -> Cluster {
    let cluster = Cluster::with(1, 10);
    cluster.brokers().queue(&queue(0)).committed = Some(10);
    cluster.brokers().allows_skips = true;
    cluster
}

fn pull_consumer(host: &Host) -> PullConsumer {
    host.client()
        .build()
        .expect("valid settings")
        .pull_consumer(GROUP, "orders")
        .build()
        .expect("valid settings")
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_commit_right_after_a_seek_stores_the_new_position() {
    for (position, is_paused) in FIRST.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let cluster = consumed();
        let member = started(cluster.distant_host().member()).await;
        member.pause(is_paused.then(|| queue(0)));
        assert!(member.seek([queue(0)], position).is_empty());
        member.commit().await.into_complete().unwrap();
        assert_eq!(cluster.committed(0), 0, "{position:?}, {is_paused}");

        for is_started in [true, false] {
            let cluster = consumed();
            let consumer = pull_consumer(&cluster.distant_host());
            if is_started {
                consumer.start().await.unwrap();
            }
            consumer.pause(is_paused.then(|| queue(0)));
            consumer.seek([queue(0)], position);
            consumer.commit().await.into_complete().unwrap();
            assert_eq!(cluster.committed(0), 0, "{position:?}, {is_paused}, {is_started}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_fails_for_a_seek_whose_position_cannot_be_found() {
    for is_started in [true, false] {
        let cluster = consumed();
        let host = cluster.host();
        let consumer = pull_consumer(&host);
        if is_started {
            consumer.start().await.unwrap();
            host.fail(MIN_OFFSET, Fault::Refuse(2, "busy"));
        } else {
            host.path().refuses_connections = true;
        }
        consumer.seek([queue(0)], QueuePosition::Earliest);
        let results = Vec::from_iter(consumer.commit().await);
        assert!(matches!(results[..], [(_, Err(OffsetError::CommitWithheld))]), "{results:?}");
        assert_eq!(cluster.committed(0), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_queue_that_seeks_to_its_end_skips_no_later_message() {
    let cluster = consumed();
    let consumer = pull_consumer(&cluster.host());
    consumer.start().await.unwrap();
    consumer.pause([queue(0)]);
    consumer.seek([queue(0)], QueuePosition::Latest);
    sleep(SECOND).await;
    cluster.fill(&queue(0), 2);
    consumer.resume([queue(0)]);
    assert_eq!(ack_rest(&consumer).await, [10, 11]);
}

test_for!([pull], long [group]:
    the_shutdown_of_a_client_counts_the_queues_whose_final_commit_is_refused,
);

async fn the_shutdown_of_a_client_counts_the_queues_whose_final_commit_is_refused<C: Kind>() {
    for is_refused in [false, true] {
        let host = Cluster::with(2, 3).host();
        let client = host.client().build().expect("valid settings");
        let consumer = C::of(&client, Settings::default());
        consumer.start().await.expect("a start");
        if is_refused {
            host.fail(COMMIT, Fault::Refuse(16, "no permission"));
        }
        assert_eq!(ack_rest(&consumer).await.len(), 6);
        let uncommitted = client.shutdown(10 * SECOND).await.uncommitted;
        // A member also has the queue of its retry topic.
        assert!(if is_refused { uncommitted >= 2 } else { uncommitted == 0 }, "{uncommitted}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_only_consumer_leaves_nothing_uncommitted() {
    let client = Cluster::with(1, 3).host().client().build().unwrap();
    let consumer = client.pull_consumer(GROUP, "orders").read_only().build().unwrap();
    assert_eq!(ack_rest(&consumer).await.len(), 3);
    assert_eq!(client.shutdown(10 * SECOND).await.uncommitted, 0);
}
