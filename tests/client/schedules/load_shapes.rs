//! The benchmark grid's workloads, in paused time. Code takes no simulated time, so the bounds are on request
//! counts and round trips.
//!
//! The bounds are the grid's thresholds, relative to the design of Java's push consumer, which keeps one pull
//! of 32 messages in flight per queue and commits each queue every 5 s.

mod cell;

use std::sync::{Arc, Mutex};

use rocketmq_client::{HandlerError, ReceivedMessage};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, sleep};

use self::cell::{Cell, Kind, RATE, Running};
use crate::support::{
    group_brokers::{CONNECTIONS, OFFSET_AT_TIME, PullResponses, body_of},
    group_network::{Cluster, logged, member, started, within},
    network::{COMMIT, HEARTBEAT, MEMBERS, MS, lock},
    sweep,
    values::{GRID_QUEUES, MINUTE, SECOND, SMALLEST_BUFFER, count, queue},
    wall_clock::PausedWallClock,
};

/// The requests that Java's push consumer sends per message under steady traffic.
fn requests_of_java(queues: u32) -> f64 {
    1.0 + f64::from(queues) / 5.0 / f64::from(RATE)
}

async fn check_grid(kind: Kind, is_ordered: bool) {
    for queues in sweep::cases(GRID_QUEUES) {
        let cell = Cell { is_ordered, ..Cell::new(kind, queues) };
        let running = cell.start().await;
        running.settle().await;
        let steady = running.steady().await;
        // A message takes half a round trip to Java's listener.
        let most = cell.round_trip.mul_f64(if kind == Kind::Pop { 2.5 } else { 1.5 }) / 2;
        assert!(steady.p90 <= most, "{cell:?}: {steady:?}");
        if kind != Kind::Pop {
            let of_java = requests_of_java(queues);
            assert!(steady.requests <= 1.5 * of_java && steady.trail <= SECOND, "{cell:?}: {steady:?}");
        }
        for busy in [1, 4] {
            let rate = running.backlog(busy, 640).await;
            assert!(rate >= 0.9, "{cell:?}: {rate} of Java's rate in {busy} queues");
        }
        running.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_keeps_up_in_each_shape() {
    check_grid(Kind::Group, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_member_keeps_up_in_each_shape() {
    check_grid(Kind::Group, true).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pull_consumer_keeps_up_in_each_shape() {
    check_grid(Kind::Pull, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_pull_consumer_keeps_up_in_each_shape() {
    check_grid(Kind::Pull, true).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pop_consumer_keeps_up_in_each_shape() {
    check_grid(Kind::Pop, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_pop_consumer_keeps_up_in_each_shape() {
    check_grid(Kind::Pop, true).await;
}

/// Checks that each of many queues gets about one full response in a round trip, as a single queue does.
async fn check_wide_backlogs(kind: Kind, is_ordered: bool) {
    let _wall_clock = PausedWallClock::enter();
    let mut rates = Vec::new();
    for (queues, has_batches) in sweep::cases([(256, false), (128, false), (1_000, false), (256, true)]) {
        let cell = Cell { is_ordered, has_batches, round_trip: 50 * MS, ..Cell::new(kind, queues) };
        let running = cell.start().await;
        running.host.path().keeps_no_history = true;
        rates.push((queues, has_batches, running.backlog(queues, 128).await));
        running.end().await;
    }
    // Four full responses follow the small one to the long poll, which takes half a round trip.
    assert!(rates.iter().all(|(.., rate)| *rate >= 0.7), "{rates:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_keeps_up_with_a_backlog_in_many_queues() {
    check_wide_backlogs(Kind::Group, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_member_keeps_up_with_a_backlog_in_many_queues() {
    check_wide_backlogs(Kind::Group, true).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pull_consumer_keeps_up_with_a_backlog_in_many_queues() {
    check_wide_backlogs(Kind::Pull, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_pull_consumer_keeps_up_with_a_backlog_in_many_queues() {
    check_wide_backlogs(Kind::Pull, true).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_backlog_in_many_queues_stays_within_the_byte_limit_and_an_explicit_message_limit() {
    let _wall_clock = PausedWallClock::enter();
    // 2,048 of the large messages fill the 16 MiB.
    for (body, limit, most) in [(8 << 10, None, 2_200), (10, Some(2_048), 2_048), (10, None, 256 * 32)] {
        let cluster = Cluster::with(256, 0);
        cluster.brokers().responses = PullResponses::Apache;
        let builder = cluster.distant_host().member();
        let _member = started(limit.into_iter().fold(builder, |it, limit| it.max_buffered(limit))).await;
        sleep(SECOND).await;
        (0..256).for_each(|id| cluster.fill(&queue(id), 64));
        let body = body_of(body);
        cluster.brokers().log.iter_mut().for_each(|record| record.body = body.clone());
        sleep(SECOND).await;
        let served = cluster.brokers().served;
        assert!((1_024..=most).contains(&served), "{served} of {} bytes with {limit:?}", body.len());
    }
}

/// A queue checks for a recreated topic only after it has received a message, so the first seconds do not
/// show that cost.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn lasting_traffic_in_a_new_topic_needs_few_requests_beside_pulls_and_commits() {
    let running = Cell::new(Kind::Group, 64).start().await;
    running.settle().await;
    running.steady().await;
    running.steady().await;
    running.host.path().seen.clear();
    let (steady, searches) = (running.steady().await, running.host.seen(OFFSET_AT_TIME).len());
    assert!(
        searches <= 12 && steady.requests <= 1.5 * requests_of_java(64),
        "{searches} searches: {steady:?}"
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn quiet_queues_do_not_take_turns_in_a_buffer_with_less_room_than_queues() {
    let mut delays = Vec::new();
    for (kind, buffered) in [(Kind::Pop, None), (Kind::Group, Some(SMALLEST_BUFFER)), (Kind::Pull, Some(1))] {
        let running = Cell { is_ordered: kind == Kind::Pop, buffered, ..Cell::new(kind, 64) }.start().await;
        delays.push(running.steady().await.p90);
        running.end().await;
    }
    assert!(delays.iter().all(|p90| *p90 <= 10 * MS), "{delays:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_small_buffer_is_exceeded_by_at_most_one_message_of_each_quiet_queue() {
    for (stored, most) in [(10, SMALLEST_BUFFER), (0, SMALLEST_BUFFER + 64)] {
        let cluster = Cluster::with(64, stored);
        let _member = started(cluster.member().max_buffered(SMALLEST_BUFFER)).await;
        sleep(5 * SECOND).await;
        (0..64).for_each(|id| cluster.fill(&queue(id), 10));
        sleep(20 * SECOND).await;
        let served = cluster.brokers().served;
        assert!((SMALLEST_BUFFER..=most).contains(&served), "{served} with {stored} stored");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_distant_hot_queue_of_an_ordered_consumer_gets_the_room_of_the_idle_ones() {
    let mut rates = Vec::new();
    for (kind, queues) in [(Kind::Group, 256), (Kind::Pop, 4)] {
        let running =
            Cell { is_ordered: true, round_trip: 100 * MS, handler_time: 4 * MS, ..Cell::new(kind, queues) }
                .start()
                .await;
        rates.push(running.backlog(1, 640).await);
        running.end().await;
    }
    // POP cannot fetch while its handlers run: 32 messages take their 128 ms and two round trips.
    assert!(rates[0] >= 0.9 && rates[1] >= 0.35, "{rates:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_offsets_of_hundreds_of_distant_queues_are_committed_within_seconds() {
    let running = Cell { brokers: &["a"], round_trip: 50 * MS, ..Cell::new(Kind::Group, 256) }.start().await;
    running.settle().await;
    (0..256).for_each(|queue| running.store(queue, 1));
    sleep(4 * SECOND).await;
    assert_eq!(running.lag(), 0);
}

/// The grid's slow ordered batches: 20 handlers take 20 ms for up to 100 messages of 1 KiB, in 256 queues.
/// Returns the messages per second, from the start of the first call to the end of the last.
async fn rate_of_slow_batches() -> f64 {
    let _wall_clock = PausedWallClock::enter();
    let cluster = Cluster::with(256, 500);
    cluster.brokers().responses = PullResponses::Apache;
    cluster.brokers().log.iter_mut().for_each(|record| record.body = body_of(1_024));
    let host = cluster.host();
    host.path().latency = MS;
    host.path().keeps_no_history = true;
    let consumer = host.member().ordered().build().expect("valid settings");
    let calls = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&calls);
    drop(consumer.spawn_batches(count(20), count(100), 10 * MS, move |batch: Vec<ReceivedMessage>| {
        lock(&shared).push((Instant::now(), batch.len()));
        async {
            sleep(20 * MS).await;
            Ok::<_, HandlerError>(())
        }
    }));
    assert!(within(20 * SECOND, || lock(&calls).iter().map(|(_, len)| len).sum::<usize>() == 128_000).await);
    let calls = lock(&calls);
    128_000.0 / (calls[calls.len() - 1].0 + 20 * MS - calls[0].0).as_secs_f64()
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_default_buffer_keeps_the_handlers_of_slow_ordered_batches_busy() {
    let rate = rate_of_slow_batches().await;
    assert!(rate >= 90_000.0, "{rate}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn only_the_default_byte_limit_grows_for_ordered_batches_and_only_as_far_as_they_need() {
    // Each response has one message of 256 KiB.
    for (limit, batch, expected) in
        [(None, 1, 14..20), (None, 8, 28..36), (None, 100, 56..68), (Some(16 << 20), 100, 14..20)]
    {
        let cluster = Cluster::with(8, 50);
        cluster.brokers().responses = PullResponses::Apache;
        cluster.brokers().log.iter_mut().for_each(|record| record.body = body_of(256 << 10));
        let builder =
            limit.into_iter().fold(cluster.member().ordered(), |it, limit| it.max_buffered_bytes(limit));
        let consumer = started(builder).await;
        let held = consumer.receive_batch(count(batch)).await.unwrap();
        sleep(5 * SECOND).await;
        let mebibytes = (cluster.brokers().served - held.len()) / 4;
        assert!(expected.contains(&mebibytes), "{mebibytes} MiB for batches of {batch} with {limit:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn unchanged_offsets_are_committed_rarely_and_after_a_new_connection() {
    let running = Cell { brokers: &["a"], ..Cell::new(Kind::Group, 8) }.start().await;
    (0..8).for_each(|queue| running.store(queue, 1));
    running.settle().await;
    running.host.path().seen.clear();
    sleep(MINUTE).await;
    // Java makes 108 commits and 147 requests.
    let (commits, requests) = (running.host.seen(COMMIT).len(), running.host.path().seen.len());
    assert!(commits <= 36 && requests <= 147, "{commits} of {requests}");
    running.cluster.brokers().queues.values_mut().for_each(|queue| queue.committed = None);
    running.host.cut();
    assert!(within(3 * SECOND, || running.lag() == 0).await);
}

#[tokio::test(start_paused = true)]
async fn an_idle_broadcasting_member_reads_no_list_of_members() {
    let (cluster, folder) = (Cluster::with(4, 0), tempfile::tempdir().unwrap());
    cluster.brokers().other_members.extend((0..500).map(|number| format!("10.0.0.1@{number}")));
    let host = cluster.host();
    let _member = started(host.member().broadcast(folder.path().join("offsets.json"))).await;
    sleep(5 * SECOND).await;
    host.path().seen.clear();
    sleep(MINUTE).await;
    assert_eq!([MEMBERS, CONNECTIONS, HEARTBEAT].map(|code| host.seen(code).len()), [0, 0, 2]);
}

/// Stores large messages in half of the queues at once, and then a message now and then in each of the
/// others.
async fn store_backlog_beside_quiet_queues(running: &Running) {
    (0..8).for_each(|queue| running.store(queue, 400));
    running.cluster.brokers().log.iter_mut().for_each(|record| record.body = body_of(4_096));
    for number in 0..100 {
        sleep(7 * MS).await;
        running.store(8 + number % 8, 1);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn no_queue_pauses_for_long_when_the_proxy_drops_responses() {
    let log = LogSink::install();
    let running = Cell { brokers: &["a"], is_proxied: true, ..Cell::new(Kind::Group, 16) }.start().await;
    let began = Instant::now();
    store_backlog_beside_quiet_queues(&running).await;
    running.drained().await;
    let pause = running.longest_pause();
    // Most runs stay under 2 s. If the pull were not resent, it would wait for 10 s or more.
    assert!(pause < 9 * SECOND, "{pause:?} in {:?}", began.elapsed());
    assert!(logged(&log, "write.buffer.high.water.mark"));
}

/// Each proxy names itself in its routes, so a member that switched proxies would leave its group at the
/// first one.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_stays_with_its_proxy_when_others_join() {
    let cluster = Cluster::with(8, 0);
    let host = cluster.host();
    host.path().is_proxied = true;
    let mut members = vec![started(member(&host.client().namesrv("one:1;two:1").build().unwrap())).await];
    for _ in 0..5 {
        sleep(5 * SECOND).await;
        members.push(started(cluster.member()).await);
    }
    sleep(MINUTE).await;
    let asked = host.path().name_servers.clone();
    assert!(asked.len() > 2 && asked.iter().all(|proxy| *proxy == asked[0]), "{asked:?}");
}
