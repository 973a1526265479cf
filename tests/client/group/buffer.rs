//! A group member's prefetching, and the ways to receive buffered messages.

use allocation_counter::measure;
use futures_util::{FutureExt, StreamExt};
use rocketmq_client::{MessageFilter, MessageQueue, ReceivedMessage};
use tokio::{runtime::Builder, time::sleep};

use crate::support::{
    group_network::{Cluster, Order, ack_all, owned, receive, receive_all, record_of, started},
    network::{MS, PULL},
    sweep,
    values::{SECOND, queue},
};

fn pulled(cluster: &Cluster) -> usize {
    cluster.brokers().queues.values().map(|queue| queue.pulled).sum()
}

fn set_body_len(cluster: &Cluster, len: usize) {
    cluster.brokers().log.iter_mut().for_each(|record| record.body = vec![b'x'; len].into());
}

/// 600 messages in three queues.
fn two_topics() -> Cluster {
    let cluster = Cluster::with(2, 200);
    cluster.fill(&MessageQueue::new("refunds", "b", 0), 200);
    cluster
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn all_topics_share_one_limit_in_messages() {
    for (order, limit) in Order::ALL.into_iter().flat_map(|order| [(order, 10), (order, 100)]) {
        let cluster = two_topics();
        let builder = order.of(cluster.member()).subscribe("refunds", MessageFilter::All);
        let consumer = started(builder.max_buffered(limit)).await;
        sleep(20 * SECOND).await;
        assert!(pulled(&cluster) >= limit / 4, "{order:?}: {}", pulled(&cluster));
        for received in 0..600 {
            assert!(pulled(&cluster) <= received + limit, "{order:?}");
            receive(&consumer).await.ack();
            sleep(MS).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_in_bytes_is_exceeded_by_one_response_of_each_queue_at_most() {
    for order in sweep::cases(Order::ALL) {
        let cluster = two_topics();
        set_body_len(&cluster, 100);
        let builder = order.of(cluster.member()).subscribe("refunds", MessageFilter::All);
        let consumer = started(builder.max_buffered_bytes(100 * 100)).await;
        sleep(20 * SECOND).await;
        assert!((32..=100 + 3 * 32).contains(&pulled(&cluster)), "{order:?}: {}", pulled(&cluster));
        assert_eq!(ack_all(&consumer).await.len(), 600);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_message_holds_the_offset_and_bounds_the_span() {
    for order in sweep::cases([Order::Concurrent, Order::ByKey]) {
        let cluster = Cluster::with(1, 300);
        let consumer = started(order.of(cluster.member()).max_span(100)).await;
        receive(&consumer).await.ack();
        let slow = receive(&consumer).await;
        let ahead = ack_all(&consumer).await.len();
        sleep(10 * SECOND).await;
        assert!((50..100).contains(&ahead), "{ahead}");
        assert_eq!(cluster.committed(0), 1);
        slow.ack();
        assert_eq!(ack_all(&consumer).await, Vec::from_iter(ahead + 2..300));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_key_holds_back_only_its_own_messages() {
    for has_function in sweep::cases([false, true]) {
        let cluster = Cluster::with(1, 0);
        (0..9).for_each(|index| {
            _ = cluster.brokers().send(&queue(0), if has_function { 0 } else { index % 3 })
        });
        let key = |message: &ReceivedMessage| match record_of(message) % 3 {
            0 => panic!("such messages share a key"),
            key => key,
        };
        let builder = cluster.member();
        let consumer =
            started(if has_function { builder.ordered_by(key) } else { builder.ordered_by_key() }).await;
        let stuck = receive(&consumer).await;
        assert_eq!(ack_all(&consumer).await, [1, 2, 4, 5, 7, 8]);
        stuck.ack();
        assert_eq!(ack_all(&consumer).await, [3, 6]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_stuck_queue_starves_no_other_however_large_its_messages_are() {
    for body_len in [10, 1_000, 20_000] {
        let cluster = Cluster::with(2, 0);
        cluster.fill(&queue(0), 100);
        set_body_len(&cluster, body_len);
        let consumer = started(cluster.member().ordered().max_buffered(96).max_buffered_bytes(10_000)).await;
        let stuck = receive(&consumer).await;
        sleep(20 * SECOND).await;
        cluster.fill(&queue(1), 100);
        assert_eq!(ack_all(&consumer).await, Vec::from_iter(100..200), "{body_len}");
        stuck.ack();
        assert_eq!(ack_all(&consumer).await, Vec::from_iter(1..100));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_stuck_queue_that_had_the_whole_buffer_starves_none_that_is_taken_later() {
    let cluster = Cluster::with(2, 0);
    cluster.fill(&queue(1), 100);
    cluster.brokers().other_members.push("0@java".into());
    let consumer = started(cluster.member().ordered().max_buffered(4)).await;
    let stuck = receive(&consumer).await;
    sleep(20 * SECOND).await;
    cluster.brokers().other_members.clear();
    sleep(20 * SECOND).await;
    cluster.fill(&queue(0), 100);
    assert_eq!(ack_all(&consumer).await, Vec::from_iter(100..200));
    stuck.ack();
    assert_eq!(ack_all(&consumer).await, Vec::from_iter(1..100));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_paused_queue_starves_no_other_and_continues_where_it_was() {
    for order in Order::ALL {
        let cluster = Cluster::with(2, 0);
        cluster.fill(&queue(0), 50);
        let consumer = started(order.of(cluster.member()).max_buffered(8)).await;
        let begun = receive(&consumer).await;
        sleep(SECOND).await;
        consumer.pause([queue(0)]);
        begun.ack();
        cluster.fill(&queue(1), 50);
        assert_eq!(ack_all(&consumer).await, Vec::from_iter(50..100));
        sleep(100 * SECOND).await;
        assert_eq!((owned(&consumer), cluster.committed(0)), (vec![0, 1], 1));
        consumer.resume([queue(0)]);
        assert_eq!(ack_all(&consumer).await, Vec::from_iter(1..50));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_applies_to_queues_that_are_taken_later() {
    let host = Cluster::with(2, 2).host();
    let consumer = host.member().build().unwrap();
    consumer.pause_all();
    consumer.start().await.unwrap();
    assert!(receive_all(&consumer).await.is_empty() && host.seen(PULL).is_empty());
    consumer.resume([queue(1)]);
    assert_eq!(ack_all(&consumer).await, [2, 3]);
    consumer.resume_all();
    assert_eq!(ack_all(&consumer).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn the_stream_has_all_messages_and_ends_with_the_consumer() {
    let consumer = Cluster::with(1, 3).member().build().unwrap();
    let collected = tokio::spawn(consumer.messages().map(Result::unwrap).collect::<Vec<_>>());
    sleep(SECOND).await;
    consumer.close();
    sleep(MS).await;
    assert_eq!(
        Vec::from_iter(collected.now_or_never().unwrap().unwrap().iter().map(|it| record_of(it))),
        [0, 1, 2]
    );
}

#[tokio::test(start_paused = true)]
async fn cancelled_calls_lose_no_message_and_no_wake_up() {
    let cluster = Cluster::with(1, 0);
    let consumer = cluster.member().build().unwrap();
    assert!(consumer.start().now_or_never().is_none());
    for index in 0..3 {
        let (mut call, mut stream) = (Box::pin(consumer.receive()), consumer.messages());
        assert!((&mut call).now_or_never().is_none() && stream.next().now_or_never().is_none());
        let other = consumer.clone();
        let waiting = tokio::spawn(async move { receive(&other).await });
        sleep(SECOND).await;
        cluster.fill(&queue(0), 1);
        sleep(SECOND).await;
        drop((call, stream));
        sleep(MS).await;
        let delivery = waiting.now_or_never().unwrap().unwrap();
        assert_eq!((record_of(&delivery), delivery.attempt()), (index, 1));
        delivery.ack();
    }
}

#[test]
#[ignore = "long: tests/run has it"]
fn idle_queues_free_the_memory_that_their_backlogs_have_needed() {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let _context = runtime.enter();
    let cluster = Cluster::with(4, 2_000);
    let host = cluster.host();
    host.path().keeps_no_history = true;
    let consumer = host.member().ordered_by_key().max_buffered(8_000).build().unwrap();
    consumer.pause_all();
    runtime.block_on(consumer.start()).unwrap();
    let memory = measure(|| {
        runtime.block_on(async {
            consumer.resume_all();
            sleep(SECOND).await;
            assert_eq!(ack_all(&consumer).await.len(), 8_000);
            sleep(120 * SECOND).await;
        });
    });
    assert!(memory.bytes_current < 400_000, "{memory:?}");
}
