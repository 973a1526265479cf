//! An ordered consumer that gets many messages of a queue in one response, with the model brokers.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{HandlerError, PopConsumer, ReceivedMessage};
use tokio::time::sleep;

use crate::support::{
    group_brokers::VERSION_5_1_3,
    group_network::{Cluster, Fault, GROUP, Host, within},
    network::{ACK, BATCH_ACK, MS, POP, lock},
    sweep,
    values::{HOUR, MINUTE, SECOND, count, number, queue},
};

/// The offset and the attempt of each call.
type Calls = Arc<Mutex<Vec<(i64, u32)>>>;

/// Runs a handler that takes as long as `work` returns for the offset and attempt, and fails on `None`.
fn consume(host: &Host, work: fn(i64, u32) -> Option<Duration>) -> (PopConsumer, Calls) {
    let client = host.client().build().expect("valid settings");
    let builder = client.pop_consumer(GROUP, "orders").ordered().retry_delays([SECOND]).max_attempts(3);
    let (consumer, calls) = (builder.build().expect("valid settings"), Calls::default());
    let shared = Arc::clone(&calls);
    drop(consumer.spawn(count(4), move |message: ReceivedMessage| {
        lock(&shared).push((message.queue_offset(), message.attempt()));
        async move {
            sleep(work(message.queue_offset(), message.attempt()).ok_or("no stock")?).await;
            Ok::<_, HandlerError>(())
        }
    }));
    (consumer, calls)
}

fn offsets(calls: &Calls) -> Vec<i64> {
    lock(calls).iter().map(|(offset, _)| *offset).collect()
}

#[tokio::test(start_paused = true)]
async fn messages_behind_a_failed_one_wait_for_it_and_lose_no_attempt() {
    let cluster = Cluster::with(1, 100);
    let (_consumer, calls) = consume(&cluster.distant_host(), |offset, attempt| match (offset, attempt) {
        (10, 1) | (50, _) => None,
        _ => Some(MS),
    });
    assert!(within(10 * SECOND, || cluster.committed(0) == 100).await);
    let mut expected = Vec::from_iter((0..100).map(|offset| (offset, 1)).chain([(10, 2), (50, 2), (50, 3)]));
    expected.sort_unstable();
    assert_eq!(*lock(&calls), expected);
    assert_eq!(cluster.brokers().dead_letters.len(), 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn messages_behind_a_bad_one_lose_no_attempt_at_other_consumers() {
    let cluster = Cluster::with(8, 0);
    // Behind offset 30, ten messages fail in their first attempt.
    let work = |offset, attempt| (!matches!((offset, attempt), (30, _) | (31.., 1))).then_some(MS);
    let consumers = [(); 3].map(|()| consume(&cluster.distant_host(), work));
    for messages in [1; 30].into_iter().chain([11]) {
        sleep(200 * MS).await;
        (0..8).for_each(|id| cluster.fill(&queue(id), messages));
    }
    assert!(within(MINUTE, || (0..8).all(|id| cluster.committed(id) == 41)).await);
    let calls = Vec::from_iter(consumers.iter().flat_map(|(_, calls)| lock(calls).clone()));
    let behind = |attempt| calls.iter().filter(|call| call.0 > 30 && call.1 == attempt).count();
    assert_eq!([1, 2, 3].map(behind), [80, 80, 0]);
    assert_eq!(cluster.brokers().dead_letters.len(), 8);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn each_delivery_has_nearly_its_whole_invisible_time_when_processing_slows_down() {
    for queues in [1, 12] {
        let cluster = Cluster::with(queues, 40);
        let client = cluster.distant_host().client().build().unwrap();
        let consumer = client.pop_consumer(GROUP, "orders").ordered().build().unwrap();
        let mut expected = vec![0; queues as usize];
        for number in 0..20 * queues {
            let delivery = consumer.receive().await.unwrap();
            let next = &mut expected[delivery.queue().id() as usize];
            assert_eq!((delivery.queue_offset(), delivery.attempt()), (*next, 1));
            assert!(delivery.invisible_for().unwrap() > 50 * SECOND, "{delivery:?}");
            *next += 1;
            sleep(if number < 10 * queues { MS } else { 8 * SECOND }).await;
            delivery.ack().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_consumer_that_takes_no_messages_spends_no_attempts_and_leaves_its_queue_to_others() {
    let cluster = Cluster::with(1, 10);
    let client = cluster.distant_host().client().build().unwrap();
    let stalled = client.pop_consumer(GROUP, "orders").ordered().build().unwrap();
    for offset in 0..2 {
        let delivery = stalled.receive().await.unwrap();
        assert_eq!((delivery.queue_offset(), delivery.attempt()), (offset, 1));
        delivery.ack().await.unwrap();
        sleep(10 * MINUTE).await;
    }
    let (_other, calls) = consume(&cluster.distant_host(), |_, _| Some(MS));
    assert!(within(70 * SECOND, || offsets(&calls).first() == Some(&2)).await);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_next_consumer_continues_in_order_at_once_after_a_shutdown_and_later_after_a_crash() {
    for (is_crash, limit) in [(false, 5 * SECOND), (true, 2 * MINUTE)] {
        let cluster = Cluster::with(1, 100);
        let host = cluster.distant_host();
        let (first, before) = consume(&host, |offset, _| Some(if offset == 10 { HOUR } else { MS }));
        sleep(SECOND).await;
        if is_crash {
            host.crash();
        } else {
            first.shutdown(SECOND).await;
        }
        let (_second, after) = consume(&cluster.distant_host(), |_, _| Some(MS));
        assert!(within(limit, || cluster.committed(0) == 100).await, "{is_crash}");
        assert_eq!((offsets(&before), offsets(&after)), ((0..=10).collect(), (10..100).collect()));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn messages_behind_a_slow_one_keep_their_order_and_their_attempts() {
    let cluster = Cluster::with(1, 100);
    let (_consumer, calls) =
        consume(&cluster.distant_host(), |offset, _| Some(if offset == 10 { 2 * MINUTE } else { MS }));
    assert!(within(2 * MINUTE + 5 * SECOND, || cluster.committed(0) == 100).await);
    assert_eq!(*lock(&calls), Vec::from_iter((0..100).map(|offset| (offset, 1))));
}

#[tokio::test(start_paused = true)]
async fn slow_handlers_get_one_message_at_a_time() {
    let cluster = Cluster::with(1, 10);
    let host = cluster.distant_host();
    let _consumer = consume(&host, |_, _| Some(5 * SECOND));
    assert!(within(MINUTE, || cluster.committed(0) == 10).await);
    assert!(host.seen(POP).iter().all(|pop| number(pop, "maxMsgNums") == 1));
}

#[tokio::test(start_paused = true)]
async fn acks_share_requests_unless_the_broker_would_ignore_them() {
    for (version, expected) in [(None, 4..30), (Some(VERSION_5_1_3), 100..101)] {
        let cluster = Cluster::with(1, 100);
        cluster.brokers().version = version;
        let host = cluster.distant_host();
        let _consumer = consume(&host, |_, _| Some(MS));
        assert!(within(5 * SECOND, || cluster.committed(0) == 100).await);
        let requests = host.seen(ACK).len() + host.seen(BATCH_ACK).len();
        assert!(expected.contains(&requests), "{version:?}: {requests}");
    }
}

/// Runs two handlers that take `time` for each message. The invisible time is 10 s.
fn two_handlers(cluster: &Cluster, time: Duration, calls: &Calls) -> PopConsumer {
    two_handlers_at(&cluster.distant_host(), time, calls)
}

fn two_handlers_at(host: &Host, time: Duration, calls: &Calls) -> PopConsumer {
    let client = host.client().build().expect("valid settings");
    let builder = client.pop_consumer(GROUP, "orders").ordered().invisible_time(10 * SECOND);
    let consumer = builder.build().expect("valid settings");
    let calls = Arc::clone(calls);
    drop(consumer.spawn(count(2), move |message: ReceivedMessage| {
        lock(&calls).push((message.queue_offset(), message.attempt()));
        async move {
            sleep(time).await;
            Ok::<_, HandlerError>(())
        }
    }));
    consumer
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn messages_that_wait_for_a_busy_handler_lose_no_attempt() {
    let (cluster, calls) = (Cluster::with(16, 1), Calls::default());
    let _consumers = [(); 2].map(|()| two_handlers(&cluster, 25 * SECOND, &calls));
    assert!(within(5 * MINUTE, || (0..16).all(|id| cluster.committed(id) == 1)).await);
    assert_eq!(*lock(&calls), [(0, 1); 16]);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn jobs_that_look_like_a_hang_cost_a_waiting_message_one_attempt_at_most() {
    for (consumers, most) in [(1, 1), (3, 2)] {
        let (cluster, calls) = (Cluster::with(16, 1), Calls::default());
        let _consumers = Vec::from_iter((0..consumers).map(|_| two_handlers(&cluster, 2 * MINUTE, &calls)));
        assert!(within(20 * MINUTE, || (0..16).all(|id| cluster.committed(id) == 1)).await);
        let calls = lock(&calls);
        assert!(calls.len() == 16 && calls.iter().all(|(_, attempt)| *attempt <= most), "{calls:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_consumer_whose_handlers_all_hang_leaves_the_other_queues_to_others() {
    let (cluster, calls) = (Cluster::with(10, 50), Calls::default());
    let _hung = two_handlers(&cluster, HOUR, &Calls::default());
    sleep(SECOND).await;
    let _healthy = two_handlers(&cluster, MS, &calls);
    sleep(70 * SECOND).await;
    assert_eq!(lock(&calls).len(), 400);
    // The hung consumer takes no new messages either.
    (0..10).for_each(|id| cluster.fill(&queue(id), 1));
    sleep(SECOND).await;
    assert_eq!(lock(&calls).len(), 408);
}

const ROUND_TRIP: Duration = Duration::from_millis(200);

/// A host whose round trip is far longer than quick handlers take. Acks and POPs overtake each other.
fn remote_host(cluster: &Cluster) -> Host {
    let host = cluster.host();
    host.path().latency = ROUND_TRIP / 2;
    host.path().max_latency = 5;
    host
}

/// Starts a consumer with quick handlers, and waits until its responses are full.
async fn at_full_speed(host: &Host) -> (PopConsumer, Calls) {
    let (consumer, calls) = consume(host, |_, _| Some(Duration::ZERO));
    assert!(within(10 * SECOND, || lock(&calls).len() >= 64).await);
    (consumer, calls)
}

fn fail_acks(host: &Host, fault: Fault) {
    host.fail(ACK, fault);
    host.fail(BATCH_ACK, fault);
}

fn first_attempts(messages: i64) -> Vec<(i64, u32)> {
    (0..messages).map(|offset| (offset, 1)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_backlog_takes_one_round_trip_for_each_response_even_if_wake_ups_are_lost() {
    for (version, loses_wake_ups) in sweep::cases([(None, false), (None, true), (Some(VERSION_5_1_3), false)])
    {
        let cluster = Cluster::with(1, 64 + 10 * 32);
        cluster.brokers().version = version;
        cluster.brokers().queue(&queue(0)).loses_wake_ups = loses_wake_ups;
        let (_consumer, calls) = at_full_speed(&remote_host(&cluster)).await;
        // Once a second, an ordinary poll takes a second round trip.
        sleep(14 * ROUND_TRIP).await;
        assert_eq!(lock(&calls).len(), 384, "{version:?}, {loses_wake_ups}");
        assert_eq!(*lock(&calls), first_attempts(384));
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_without_a_backlog_needs_one_poll_for_each_message() {
    let cluster = Cluster::with(1, 1);
    let host = remote_host(&cluster);
    let (_consumer, calls) = consume(&host, |_, _| Some(MS));
    sleep(5 * SECOND).await;
    host.path().seen.clear();
    for _ in 0..5 {
        cluster.fill(&queue(0), 1);
        sleep(SECOND).await;
    }
    assert_eq!((lock(&calls).len(), host.seen(POP).len()), (6, 5));
}

#[tokio::test(start_paused = true)]
async fn acks_that_are_late_or_retried_cause_no_redelivery() {
    for fault in sweep::cases([
        Fault::Lose,
        Fault::LoseOneResponse,
        Fault::Delay(SECOND),
        Fault::DelayResponse(SECOND),
        Fault::Refuse(2, "busy"),
    ]) {
        let cluster = Cluster::with(1, 200);
        let host = remote_host(&cluster);
        let (_consumer, calls) = at_full_speed(&host).await;
        fail_acks(&host, fault);
        sleep(2 * SECOND).await;
        host.heal();
        assert!(within(50 * SECOND, || cluster.committed(0) == 200).await, "{fault:?}");
        assert_eq!(*lock(&calls), first_attempts(200), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_whose_acks_are_refused_waits_for_the_invisible_time_and_repeats_them_in_order() {
    let cluster = Cluster::with(1, 200);
    let host = remote_host(&cluster);
    let (_consumer, calls) = at_full_speed(&host).await;
    fail_acks(&host, Fault::Refuse(16, "no permission"));
    sleep(SECOND).await;
    let acked = cluster.committed(0);
    let handled = lock(&calls).len();
    assert_eq!(handled, acked + 32);
    host.path().seen.clear();
    sleep(55 * SECOND).await;
    assert_eq!((lock(&calls).len(), host.seen(POP).len()), (handled, 0));
    host.heal();
    assert!(within(20 * SECOND, || cluster.committed(0) == 200).await);
    let mut expected = first_attempts(handled as i64);
    expected.extend((acked..200).map(|offset| (offset as i64, if offset == acked { 2 } else { 1 })));
    assert_eq!(*lock(&calls), expected);
}

#[tokio::test(start_paused = true)]
async fn two_quick_consumers_handle_each_message_once_and_in_order() {
    let (cluster, calls) = (Cluster::with(1, 400), Calls::default());
    let hosts = [(); 2].map(|()| remote_host(&cluster));
    let consumers = hosts.map(|host| two_handlers_at(&host, Duration::ZERO, &calls));
    assert!(within(10 * SECOND, || cluster.committed(0) == 400).await);
    assert_eq!(*lock(&calls), first_attempts(400));
    for consumer in consumers {
        assert!(consumer.shutdown(5 * SECOND).await.processed.acked > 0);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_consumer_with_busy_handlers_shares_its_backlog_with_a_new_one() {
    let (cluster, calls) = (Cluster::with(4, 300), Calls::default());
    let host = cluster.distant_host();
    // An early poll would always be at the broker before the acks, and get the queue again.
    fail_acks(&host, Fault::Delay(10 * MS));
    let _busy = two_handlers_at(&host, 10 * MS, &Calls::default());
    sleep(SECOND).await;
    let _new = two_handlers(&cluster, 10 * MS, &calls);
    sleep(2 * SECOND).await;
    let handled = lock(&calls).len();
    assert!(handled >= 100, "{handled} of the 400 that its handlers allow");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_at_full_speed_hands_the_queue_over_without_a_duplicate() {
    for quarters in sweep::cases(0..4) {
        let cluster = Cluster::with(1, 200);
        let (first, before) = at_full_speed(&remote_host(&cluster)).await;
        sleep(quarters * ROUND_TRIP / 4).await;
        let report = first.shutdown(5 * SECOND).await;
        assert_eq!((report.unreturned, report.processed.unconfirmed), (0, 0));
        let (_second, after) = consume(&cluster.distant_host(), |_, _| Some(MS));
        assert!(within(2 * SECOND, || cluster.committed(0) == 200).await);
        assert_eq!([offsets(&before), offsets(&after)].concat(), Vec::from_iter(0..200));
        // The broker counts an attempt for the first message that was returned.
        assert!(lock(&after)[1..].iter().all(|(_, attempt)| *attempt == 1));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_remote_consumer_does_not_keep_a_queue_from_a_near_one() {
    let (cluster, calls) = (Cluster::with(1, 2_000), Calls::default());
    let remote = cluster.host();
    remote.path().latency = ROUND_TRIP / 2;
    let _remote = two_handlers_at(&remote, Duration::ZERO, &calls);
    sleep(3 * SECOND).await;
    let near = cluster.host();
    near.path().latency = MS;
    let _near = two_handlers_at(&near, Duration::ZERO, &calls);
    // The remote consumer alone would need ten seconds.
    assert!(within(4 * SECOND, || cluster.committed(0) == 2_000).await, "{}", cluster.committed(0));
    assert_eq!(*lock(&calls), first_attempts(2_000));
}
