//! Consumers at a cluster that responds to everything, but slowly, because it is busy or distant, or the link
//! is saturated.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use rocketmq_client::{
    Client, HandlerError, MessageConsumer, MessageQueue, QueuePosition, ReceivedMessage, StartPosition,
};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{
    group_brokers::{PullResponses, body_of},
    group_network::{ANY, Cluster, Fault, GROUP, Host, logged, member, record_of, started, within},
    link::Link,
    network::{MS, PULL, SEND, lock},
    sweep,
    values::{MINUTE, SECOND, count, queue},
    wall_clock::PausedWallClock,
};

/// The record and the time of each call of a handler.
#[derive(Clone, Default)]
pub(super) struct Calls(Arc<Mutex<Vec<(usize, Instant)>>>);

impl Calls {
    /// Runs a handler that succeeds at once.
    pub(super) fn record(&self, consumer: &impl MessageConsumer) {
        let calls = self.clone();
        drop(consumer.spawn(count(16), move |message: ReceivedMessage| {
            lock(&calls.0).push((record_of(&message), Instant::now()));
            async { Ok::<_, HandlerError>(()) }
        }));
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.0).len()
    }

    pub(super) fn records(&self) -> BTreeSet<usize> {
        lock(&self.0).iter().map(|(record, _)| *record).collect()
    }

    pub(super) fn duplicates(&self) -> usize {
        self.len() - self.records().len()
    }

    pub(super) fn longest_pause(&self) -> Duration {
        lock(&self.0).windows(2).map(|pair| pair[1].1 - pair[0].1).max().unwrap_or_default()
    }
}

/// A client behind a link of `bytes_per_second`.
pub(super) fn client_behind_link(host: &Host, bytes_per_second: u32) -> Client {
    let link = Link::new(host.clone(), 2 * MS).with_socket_buffer(64 << 10);
    link.set_bandwidth(bytes_per_second);
    host.client().connector(Arc::new(link)).build().expect("valid settings")
}

pub(super) fn backlog(queues: u32, each: usize, body_bytes: usize) -> Cluster {
    let cluster = Cluster::with(queues, each);
    cluster.brokers().responses = PullResponses::Apache;
    cluster.brokers().log.iter_mut().for_each(|record| record.body = body_of(body_bytes));
    cluster
}

fn slow_host(cluster: &Cluster, round_trip: Duration) -> Host {
    let host = cluster.host();
    host.path().latency = round_trip / 2;
    host
}

fn slow_client(cluster: &Cluster, round_trip: Duration) -> Client {
    slow_host(cluster, round_trip).client().build().expect("valid settings")
}

async fn assert_crosses_full_link_once<C: MessageConsumer>(queues: u32, build: fn(&Client) -> C) {
    assert_crosses_full_link(queues, 0, build).await;
}

/// The broker may serve up to `rereads` messages a second time.
async fn assert_crosses_full_link<C: MessageConsumer>(queues: u32, rereads: usize, build: fn(&Client) -> C) {
    let cluster = backlog(queues, 640 / queues as usize, 100_000);
    let (consumer, calls) = (build(&client_behind_link(&cluster.host(), 1_000_000)), Calls::default());
    calls.record(&consumer);
    sleep(70 * SECOND).await;
    let (served, pause) = (cluster.brokers().served, calls.longest_pause());
    assert!(
        calls.len() == 640 && served <= 640 + rereads,
        "{} of {served}, a pause of {pause:?}",
        calls.len()
    );
    assert!(pause < 5 * SECOND, "{pause:?}");
    assert_eq!(cluster.connections(), 3);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_backlog_of_a_member_crosses_a_full_link_once() {
    assert_crosses_full_link_once(64, |client| member(client).build().unwrap()).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn queues_that_take_turns_on_a_full_link_are_not_each_read_again() {
    // The check of the broker's identity reads one message again. A check for each turn would read hundreds.
    assert_crosses_full_link(64, 1, |client| member(client).max_buffered_bytes(4 << 20).build().unwrap())
        .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_backlog_of_an_ordered_pop_consumer_crosses_a_full_link_once() {
    assert_crosses_full_link_once(128, |client| {
        client.pop_consumer(GROUP, "orders").ordered().build().unwrap()
    })
    .await;
}

/// If all queues were asked at once, each response would arrive after its invisible time.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_full_link_has_no_more_messages_on_their_way_than_the_buffer_holds() {
    let (cluster, calls) = (backlog(64, 2, 200_000), Calls::default());
    let client = client_behind_link(&cluster.host(), 100_000);
    let consumer =
        client.pop_consumer(GROUP, "orders").ordered().max_buffered_bytes(2 << 20).build().unwrap();
    calls.record(&consumer);
    sleep(5 * MINUTE).await;
    assert_eq!((calls.len(), cluster.brokers().served), (128, 128));
}

async fn assert_one_copy_each<C: MessageConsumer>(build: fn(&Client) -> C) {
    for delay in [2_700 * MS, 4 * SECOND] {
        let cluster = Cluster::with(1, 0);
        cluster.fill(&MessageQueue::new("orders", "b", 0), 0);
        let host = cluster.host();
        let consumer = build(&host.client().build().expect("valid settings"));
        drop(consumer.spawn(count(16), async |_| Err::<(), _>(HandlerError::dead_letter("invalid"))));
        sleep(SECOND).await;
        let connections = cluster.connections();
        host.fail(ANY, Fault::DelayResponse(delay));
        cluster.fill(&queue(0), 10);
        sleep(2 * MINUTE).await;
        assert_eq!((host.seen(SEND).len(), cluster.connections()), (10, connections), "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_stores_one_copy_of_a_failed_message_at_slow_brokers() {
    assert_one_copy_each(|client| member(client).build().unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_pop_consumer_stores_one_copy_of_a_failed_message_at_slow_brokers() {
    assert_one_copy_each(|client| client.pop_consumer(GROUP, "orders").build().unwrap()).await;
}

/// The model broker does not report a group's pull position, which costs a POP consumer three of these round
/// trips.
async fn assert_new_group_starts<C: MessageConsumer>(build: fn(&Client) -> C) {
    for round_trip in [500, 700, 2_500, 4_000].map(Duration::from_millis) {
        let cluster = Cluster::with(8, 3);
        cluster.brokers().allows_skips = true;
        cluster.brokers().queues.values_mut().for_each(|queue| queue.is_on_disk = true);
        cluster.brokers().log.iter_mut().for_each(|record| record.stored_ms -= 3_600_000);
        let (consumer, calls) = (build(&slow_client(&cluster, round_trip)), Calls::default());
        let began = Instant::now();
        consumer.start().await.unwrap_or_else(|error| panic!("{round_trip:?}: {error}"));
        let round_trips = began.elapsed().div_duration_f64(round_trip);
        assert!(round_trips < 18.5, "{round_trips} round trips of {round_trip:?}");
        calls.record(&consumer);
        cluster.fill(&queue(0), 1);
        assert!(within(20 * round_trip, || lock(&calls.0).iter().any(|(record, _)| *record == 24)).await);
        assert_eq!(cluster.connections(), 3);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_member_of_a_new_group_starts_at_a_slow_cluster() {
    assert_new_group_starts(|client| member(client).build().unwrap()).await;
    assert_new_group_starts(|client| member(client).start(QueuePosition::Latest).build().unwrap()).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_pull_consumer_of_a_new_group_starts_at_a_slow_cluster() {
    assert_new_group_starts(|client| client.pull_consumer(GROUP, "orders").build().unwrap()).await;
    assert_new_group_starts(|client| {
        client.pull_consumer(GROUP, "orders").start(QueuePosition::Latest).build().unwrap()
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_pop_consumer_of_a_new_group_starts_at_a_slow_cluster() {
    assert_new_group_starts(|client| client.pop_consumer(GROUP, "orders").build().unwrap()).await;
    assert_new_group_starts(|client| {
        client.pop_consumer(GROUP, "orders").start(StartPosition::Latest).build().unwrap()
    })
    .await;
}

async fn assert_start_fails<C: MessageConsumer>(build: fn(&Client) -> C) {
    for is_down in [false, true] {
        let cluster = Cluster::with(64, 0);
        cluster.fill(&MessageQueue::new("orders", "b", 0), 0);
        let host = cluster.host();
        host.path().faulty_broker = Some("a");
        host.fail(ANY, Fault::Lose);
        cluster.brokers().broker_mut("a").is_master_down = is_down;
        let consumer = build(&host.client().build().expect("valid settings"));
        let started = timeout(11 * SECOND, consumer.start()).await;
        assert!(matches!(started, Ok(Err(_))), "{is_down}: {started:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_start_still_fails_in_time_if_one_broker_is_silent_or_has_no_address() {
    assert_start_fails(|client| member(client).build().unwrap()).await;
    assert_start_fails(|client| client.pull_consumer(GROUP, "orders").build().unwrap()).await;
    assert_start_fails(|client| client.pop_consumer(GROUP, "orders").build().unwrap()).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_join_at_a_slow_cluster_causes_no_duplicate_no_new_connection_and_no_warning() {
    let _wall_clock = PausedWallClock::enter();
    for (queues, round_trip) in sweep::cases([(8, 2_500 * MS), (32, 4 * SECOND), (256, SECOND)]) {
        let (cluster, calls, log) = (Cluster::with(queues, 0), Calls::default(), LogSink::install());
        let host = cluster.host();
        let first = started(host.member()).await;
        calls.record(&first);
        host.path().latency = round_trip / 2;
        let second = slow_host(&cluster, round_trip).member().build().unwrap();
        for number in 0..400 {
            if number == 20 {
                calls.record(&second);
            }
            cluster.fill(&queue(number % queues), 1);
            sleep(250 * MS).await;
        }
        sleep(MINUTE).await;
        assert_eq!((calls.len(), calls.duplicates(), cluster.connections()), (400, 0, 6), "{round_trip:?}");
        assert!(second.assignment().len() >= queues as usize / 2);
        let warning = log.lines().into_iter().find(|line| line.level <= tracing::Level::WARN);
        assert!(!logged(&log, ""), "{warning:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_a_pop_consumer_returns_messages_that_are_on_their_way() {
    let cluster = Cluster::with(1, 0);
    let consumer = slow_client(&cluster, 3 * SECOND).pop_consumer(GROUP, "orders").build().unwrap();
    Calls::default().record(&consumer);
    sleep(2 * MINUTE).await;
    cluster.fill(&queue(0), 3);
    assert!(within(5 * SECOND, || cluster.brokers().lent() == 3).await);
    assert_eq!((consumer.shutdown(MINUTE).await.returned, cluster.brokers().lent()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn an_extension_does_not_wait_behind_copies() {
    let cluster = Cluster::with(1, 31);
    let body = Bytes::from_iter((0..50_000).map(|_| fastrand::u8(..)));
    cluster.brokers().log.iter_mut().for_each(|record| record.body = body.clone());
    let client = client_behind_link(&cluster.host(), 100_000);
    let consumer = client.pop_consumer(GROUP, "orders").build().unwrap();
    let mut deliveries = join_all((0..31).map(|_| async { consumer.receive().await.unwrap() })).await;
    let mut kept = deliveries.pop().unwrap();
    tokio::spawn(join_all(deliveries.into_iter().map(|delivery| delivery.dead_letter("invalid"))));
    sleep(SECOND).await;
    let began = Instant::now();
    kept.extend(MINUTE).await.unwrap();
    assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_is_read_although_its_slow_pulls_retire_each_connection() {
    let _clock = PausedWallClock::enter();
    let cluster = Cluster::with(8, 0);
    let host = cluster.distant_host();
    host.fail(PULL, Fault::DelayResponse(12 * SECOND));
    let consumer = host.member().build().unwrap();
    let calls = Calls::default();
    calls.record(&consumer);
    sleep(3 * SECOND).await;
    (0..8).for_each(|id| cluster.fill(&queue(id), 1));
    assert!(within(3 * MINUTE, || calls.len() >= 8).await, "{} were received", calls.len());
}
