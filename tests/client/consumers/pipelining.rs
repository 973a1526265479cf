//! How many pulls of a queue are in flight, at a broker that is 10 ms away. Time is paused, so it counts
//! round trips.

use std::time::Duration;

use bytes::Bytes;
use rocketmq_client::{GroupConsumerBuilder, MessageConsumer, MessageDelivery, QueuePosition};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{
    group_brokers::PullResponses,
    group_network::{Cluster, Fault, GROUP, Host, Order},
    network::{MS, PULL},
    values::{SECOND, is_check, number, queue},
};

fn backlog(messages: usize, responses: PullResponses) -> (Cluster, Host) {
    let cluster = Cluster::with(1, messages);
    cluster.brokers().responses = responses;
    let host = cluster.distant_host();
    cluster.brokers().allows_skips = true;
    (cluster, host)
}

fn member(host: &Host) -> GroupConsumerBuilder {
    host.member().start(QueuePosition::Earliest)
}

/// Receives and acks the messages with these offsets, with a `pause` after each. Returns the time from the
/// first to the last.
async fn consume(
    consumer: &impl MessageConsumer,
    offsets: std::ops::Range<i64>,
    pause: Duration,
) -> Duration {
    let mut first = None;
    for offset in offsets {
        let delivery =
            timeout(60 * SECOND, consumer.receive()).await.expect("a message in time").expect("a message");
        assert_eq!(delivery.queue_offset(), offset);
        first.get_or_insert_with(Instant::now);
        delivery.settle(Ok(())).await.expect("an ack needs no request");
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
    first.expect("a message").elapsed()
}

fn pulls(host: &Host) -> Vec<(i64, i64)> {
    let pulls = host.seen(PULL).into_iter().filter(|pull| !is_check(pull));
    pulls.map(|pull| (number(&pull, "queueOffset"), number(&pull, "maxMsgNums"))).collect()
}

/// One pull at a time takes 100 round trips for the backlog.
async fn assert_pipelined<C: MessageConsumer>(per_response: usize, build: impl FnOnce(&Host) -> C) {
    let (_cluster, host) = backlog(100 * per_response, PullResponses::Limited(per_response));
    let elapsed = consume(&build(&host), 0..100 * per_response as i64, Duration::ZERO).await;
    assert!(elapsed <= 130 * MS, "{elapsed:?}");
    assert_eq!(host.take_depth(), 16);
    assert!(pulls(&host).len() <= 105, "{:?}", pulls(&host));
    assert!(pulls(&host).iter().all(|(offset, _)| *offset <= 100 * per_response as i64));
    assert!(host.seen(PULL).iter().all(|pull| number(pull, "sysFlag") & 1 == 0), "no pull commits");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn each_consumer_of_queues_reads_a_backlog_with_sixteen_pulls_in_flight() {
    for per_response in [32, 8] {
        for order in Order::ALL {
            assert_pipelined(per_response, |host| order.of(member(host)).build().unwrap()).await;
        }
        assert_pipelined(per_response, |host| {
            let client = host.client().build().unwrap();
            client.pull_consumer(GROUP, "orders").start(QueuePosition::Earliest).build().unwrap()
        })
        .await;
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("offsets");
    assert_pipelined(32, |host| member(host).broadcast(&file).build().unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn the_setting_limits_the_depth() {
    for limit in [1, 3] {
        let (_cluster, host) = backlog(1_000, PullResponses::Limited(32));
        consume(&member(&host).max_pulls_per_queue(limit).build().unwrap(), 0..1_000, Duration::ZERO).await;
        assert_eq!(host.take_depth(), limit);
    }
    for invalid in [0, 257] {
        let error = Cluster::default().member().max_pulls_per_queue(invalid).build().unwrap_err();
        assert!(error.to_string().contains("max_pulls_per_queue"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_static_topic_has_one_pull_in_flight() {
    let (cluster, host) = backlog(1_000, PullResponses::Limited(32));
    cluster.brokers().has_static_topics = true;
    consume(&member(&host).build().unwrap(), 0..1_000, Duration::ZERO).await;
    assert_eq!(host.take_depth(), 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_slow_or_idle_consumer_makes_the_requests_of_one_without_pipelining() {
    let mut requests = Vec::new();
    for limit in [1, 16] {
        let (_cluster, host) = backlog(2_500, PullResponses::Limited(32));
        let consumer = member(&host).max_pulls_per_queue(limit).build().unwrap();
        consume(&consumer, 0..2_500, 5 * MS).await;
        sleep(60 * SECOND).await;
        assert_eq!(host.take_depth(), 1);
        requests.push(pulls(&host).len());
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test(start_paused = true)]
async fn a_busy_broker_gets_one_pull_at_a_time_for_a_while() {
    let (cluster, host) = backlog(1_000, PullResponses::Limited(32));
    let consumer = member(&host).build().unwrap();
    consume(&consumer, 0..200, Duration::ZERO).await;
    host.fail(PULL, Fault::RefuseOnce(2));
    consume(&consumer, 200..600, Duration::ZERO).await;
    assert!(host.take_depth() > 2);
    consume(&consumer, 600..1_000, Duration::ZERO).await;
    assert_eq!(host.take_depth(), 1);
    sleep(3 * SECOND).await;
    cluster.fill(&queue(0), 1_000);
    consume(&consumer, 1_000..2_000, Duration::ZERO).await;
    assert!(host.take_depth() > 2);
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_the_buffer_cover_the_responses_in_flight() {
    let (cluster, host) = backlog(2_000, PullResponses::Limited(8));
    cluster.brokers().log.iter_mut().for_each(|record| record.body = Bytes::from_static(&[0; 1_000]));
    let consumer = member(&host).max_buffered_bytes(80_000).build().unwrap();
    consume(&consumer, 0..1_000, Duration::ZERO).await;
    assert!((2..=8).contains(&host.take_depth()));
    sleep(SECOND).await;
    assert!(cluster.brokers().queue(&queue(0)).pulled <= 1_000 + 80 + 8);

    let (cluster, host) = backlog(2_000, PullResponses::Limited(32));
    let consumer = member(&host).max_buffered(256).build().unwrap();
    consume(&consumer, 0..1_000, Duration::ZERO).await;
    assert!((2..=8).contains(&host.take_depth()));
    sleep(SECOND).await;
    assert!(cluster.brokers().queue(&queue(0)).pulled <= 1_000 + 256);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_returns_more_is_asked_for_more() {
    let (_cluster, host) = backlog(6_000, PullResponses::Limited(128));
    consume(&member(&host).build().unwrap(), 0..6_000, Duration::ZERO).await;
    assert!(pulls(&host).len() < 100, "{:?}", pulls(&host));
}
