//! Members whose application chooses the offsets: the hooks around an assignment, `seek` and `commit`.

use std::{
    future::{pending, ready},
    sync::{Arc, Mutex},
};

use rocketmq_client::{
    GroupConsumer, GroupConsumerBuilder, HandlerError,
    QueuePosition::{self, Earliest, Offset},
    ReceiveError,
};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, advance, sleep};

use crate::support::{
    group_network::{Cluster, Fault, Order, ack_all, logged, owned, receive, run, started, within},
    network::{COMMIT, MS, lock},
    sweep,
    values::{SECOND, queue},
};

fn starting_at(builder: GroupConsumerBuilder, position: Option<QueuePosition>) -> GroupConsumerBuilder {
    builder.choose_start(move |_| ready(Ok::<_, HandlerError>(position)))
}

/// One queue with 100 messages, and a committed offset of 50.
fn half_read() -> Cluster {
    let cluster = Cluster::with(1, 100);
    cluster.brokers().queue(&queue(0)).committed = Some(50);
    cluster.brokers().allows_skips = true;
    cluster
}

fn hook_error(consumer: &GroupConsumer) -> String {
    let errors = Vec::from_iter(consumer.status().errors());
    assert!(
        matches!(&errors[..], [error @ ReceiveError::Hook { .. }] if error.code_id() == "RMQ-C25"),
        "{errors:?}"
    );
    errors[0].to_string()
}

#[tokio::test(start_paused = true)]
async fn a_queue_begins_where_the_hook_says_and_the_broker_is_told() {
    for (position, first) in [(Some(Offset(10)), 10), (Some(Offset(90)), 90), (Some(Earliest), 0), (None, 50)]
    {
        let cluster = half_read();
        let consumer = started(starting_at(cluster.member().ordered(), position)).await;
        assert!(within(6 * SECOND, || cluster.committed(0) == first).await, "{position:?}");
        assert_eq!(ack_all(&consumer).await, Vec::from_iter(first..100));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_offset_at_the_broker_does_not_undo_a_chosen_start_after_a_lost_connection() {
    for first in [10, 90] {
        let cluster = half_read();
        let host = cluster.host();
        host.fail(COMMIT, Fault::Refuse(2, "busy"));
        let consumer = started(starting_at(host.member().ordered(), Some(Offset(first as i64)))).await;
        sleep(SECOND).await;
        host.cut();
        sleep(20 * SECOND).await;
        assert_eq!(ack_all(&consumer).await, Vec::from_iter(first..100));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_start_that_fails_or_hangs_holds_only_its_queue_and_shows_in_the_status() {
    for reason in ["no database", "panicked", "negative offset -1", "not returned"] {
        let (log, cluster) = (LogSink::install(), Cluster::with(2, 1));
        let healed_at = Instant::now() + 20 * SECOND;
        let builder = cluster.member().process_timeout(30 * SECOND).choose_start(move |queue| async move {
            match reason {
                _ if queue.id() == 1 || Instant::now() >= healed_at => Ok(Some(Earliest)),
                "no database" => Err(reason),
                "panicked" => panic!("planted"),
                "not returned" => pending().await,
                _ => Ok(Some(Offset(-1))),
            }
        });
        let consumer = builder.build().unwrap();
        let error = consumer.start().await.unwrap_err();
        assert!(!error.is_permanent() && error.to_string().contains(reason), "{error}");
        assert_eq!(ack_all(&consumer).await, [1]);
        assert!(
            hook_error(&consumer).starts_with("orders@a:0 waits for choose_start") && logged(&log, reason)
        );
        assert_eq!(receive(&consumer).await.queue(), &queue(0));
        assert!(consumer.status().is_ready() && consumer.status().errors().next().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_hangs_does_not_delay_a_shutdown() {
    let cluster = half_read();
    let consumer = cluster.member().choose_start(|_| pending::<Result<_, HandlerError>>()).build().unwrap();
    assert!(ack_all(&consumer).await.is_empty());
    assert!(consumer.shutdown(200 * MS).await.left && cluster.committed(0) == 50);
}

#[tokio::test(start_paused = true)]
async fn the_release_is_awaited_after_the_last_handler_and_before_the_next_start() {
    for order in sweep::cases(Order::ALL) {
        let cluster = Cluster::with(2, 1);
        let events = Arc::new(Mutex::new(Vec::new()));
        let [releases, starts] = [(); 2].map(|()| Arc::clone(&events));
        let old = order.of(cluster.member()).before_release(move |released| {
            let events = Arc::clone(&releases);
            async move {
                sleep(2 * SECOND).await;
                let mut events = lock(&events);
                events.push(format!("release at {:?}, lost: {}", released.offset, released.is_lost));
                if events.len() == 1 { Err("no database") } else { Ok(()) }
            }
        });
        let old = started(old).await;
        run(&old, async |_| {
            sleep(3 * SECOND).await;
            Ok(())
        });
        sleep(SECOND).await;
        let new = order.of(cluster.member()).choose_start(move |_| {
            lock(&starts).push("start".into());
            ready(Ok::<_, HandlerError>(None))
        });
        let _new = started(new).await;
        sleep(9 * SECOND).await;
        let release = "release at Some(1), lost: false";
        assert_eq!(*lock(&events), [release, release, "start"], "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_hangs_holds_only_its_queue_and_only_for_the_time_of_a_hand_over() {
    let (log, cluster) = (LogSink::install(), Cluster::with(4, 0));
    let old = cluster.member().ordered().before_release(|released| async move {
        if released.queue.id().is_multiple_of(2) { pending().await } else { Ok::<_, HandlerError>(()) }
    });
    let old = started(old).await;
    let new = started(cluster.member().ordered()).await;
    sleep(5 * SECOND).await;
    assert!(
        owned(&new).len() == 1
            && hook_error(&old).contains("waits for before_release: the callback has not returned")
    );
    sleep(7 * SECOND).await;
    assert!(owned(&new).len() == 2 && logged(&log, "before_release has not succeeded"));
    assert!(old.status().errors().next().is_none() && old.shutdown(3 * SECOND).await.left);
    assert!(within(3 * SECOND, || owned(&new).len() == 4).await);
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_process_was_stopped_is_told_of_the_loss_and_chooses_its_start_again() {
    let cluster = half_read();
    let losses = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&losses);
    let builder = starting_at(cluster.member().ordered(), Some(Offset(99))).before_release(move |released| {
        lock(&told).push(released.is_lost);
        ready(Ok::<_, HandlerError>(()))
    });
    let consumer = started(builder).await;
    assert_eq!(ack_all(&consumer).await, [99]);
    advance(40 * SECOND).await;
    assert_eq!(receive(&consumer).await.queue_offset(), 99);
    assert_eq!(*lock(&losses), [true]);
}

#[tokio::test(start_paused = true)]
async fn a_member_seeks_in_its_own_queues_and_commits_at_once() {
    let cluster = half_read();
    let consumer = started(cluster.member().commit_interval(3_600 * SECOND)).await;
    let earlier = receive(&consumer).await;
    assert_eq!(consumer.seek([queue(0), queue(7)], Offset(20)), [queue(7)]);
    earlier.ack();
    consumer.commit().await.into_complete().unwrap();
    assert_eq!(cluster.committed(0), 20);
    // The late commit of a previous owner.
    cluster.brokers().queue(&queue(0)).committed = Some(60);
    sleep(10 * SECOND).await;
    assert_eq!(ack_all(&consumer).await, Vec::from_iter(20..100));
    consumer.commit().await.into_complete().unwrap();
    assert_eq!(cluster.committed(0), 100);
    consumer.close();
    assert_eq!(consumer.seek([queue(0)], Earliest), [queue(0)]);
}
