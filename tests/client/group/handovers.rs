//! What a hand-over does to the handlers that are running.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{GroupConsumer, HandlerError};
use tokio::time::{Instant, sleep};

use crate::support::{
    group_network::{Cluster, Order, owned, receive, record_of, run, started, within},
    network::{MS, lock},
    processed::Processed,
    values::{HOUR, SECOND, queue},
};

/// Runs handlers that take `work`, and returns a second after the first ones have begun.
async fn work_for(consumer: &GroupConsumer, work: Duration) -> Processed {
    let processed = Processed::default();
    let shared = processed.clone();
    run(consumer, move |message| {
        let processed = shared.clone();
        async move {
            sleep(work).await;
            processed.add([record_of(&message)]);
            Ok(())
        }
    });
    sleep(SECOND).await;
    processed
}

/// Adds another member to the list for `time`. That member is assigned the first half of the queues.
async fn visit(cluster: &Cluster, time: Duration) {
    cluster.brokers().other_members.push("0@temporary".into());
    cluster.brokers().notify("a");
    sleep(time).await;
    cluster.brokers().other_members.clear();
    cluster.brokers().notify("a");
}

#[tokio::test(start_paused = true)]
async fn a_replacement_gets_its_queues_in_time_and_cuts_off_no_handler_of_a_shutdown() {
    let cluster = Cluster::with(4, 1);
    let old = started(cluster.member()).await;
    let processed = work_for(&old, 16 * SECOND).await;
    let replace = async {
        let new = started(cluster.member()).await;
        assert!(within(12 * SECOND, || owned(&new).len() == 2).await);
        new
    };
    let (report, _new) = tokio::join!(old.shutdown(20 * SECOND), replace);
    assert_eq!((processed.len(), report.processed.stopped, report.processed.unconfirmed), (4, 0, 2));
}

#[tokio::test(start_paused = true)]
async fn the_bound_of_a_shutdown_stops_the_handlers_of_queues_that_were_released_before() {
    let cluster = Cluster::with(1, 1);
    let consumer = started(cluster.member()).await;
    work_for(&consumer, HOUR).await;
    cluster.brokers().other_members.push("0@java".into());
    assert!(within(15 * SECOND, || owned(&consumer).is_empty()).await);
    let (began, report) = (Instant::now(), consumer.shutdown(20 * SECOND).await);
    assert_eq!((report.processed.stopped, report.left, began.elapsed()), (1, true, 19 * SECOND));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_queue_that_comes_back_ends_its_hand_over() {
    for order in Order::ALL {
        let cluster = Cluster::with(4, 3);
        let consumer = started(order.of(cluster.member())).await;
        let processed = work_for(&consumer, 16 * SECOND).await;
        visit(&cluster, SECOND).await;
        sleep(47 * SECOND).await;
        let report = consumer.shutdown(SECOND).await.processed;
        assert_eq!(
            (processed.len(), processed.duplicates(), report.acked, report.stopped),
            (12, 0, 12, 0),
            "{order:?}"
        );
    }
}

/// The member has dropped the later messages of a stuck key, and reads the queue a second time for them.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_queue_that_comes_back_loses_no_message_around_a_stuck_key() {
    for visit_at in (0..600).step_by(37) {
        let cluster = Cluster::with(1, 0);
        (0..600).for_each(|offset| _ = cluster.brokers().send(&queue(0), offset % 3));
        let consumer = started(cluster.member().ordered_by_key().max_buffered(64)).await;
        let mut stuck = Some(receive(&consumer).await);
        let mut records = vec![0];
        while records.len() < 600 {
            let delivery = receive(&consumer).await;
            records.push(record_of(&delivery));
            if records.len() == visit_at {
                visit(&cluster, MS).await;
            }
            sleep(MS).await;
            delivery.ack();
            stuck.take_if(|_| records.len() == 250).into_iter().for_each(|first| first.ack());
        }
        records.sort_by_key(|record| record % 3);
        assert!(records.into_iter().eq((0..3).flat_map(|key| (key..600).step_by(3))), "{visit_at}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_handler_runs_after_before_release() {
    let (cluster, calls) = (Cluster::with(1, 1), Arc::new(Mutex::new(0)));
    let counted = Arc::clone(&calls);
    let builder = cluster.member().before_release(move |_| {
        *lock(&counted) += 1;
        async { Ok::<_, HandlerError>(()) }
    });
    let consumer = started(builder).await;
    let processed = work_for(&consumer, 16 * SECOND).await;
    visit(&cluster, 30 * SECOND).await;
    assert_eq!((*lock(&calls), processed.len()), (1, 0));
}
