//! A broker's outage stops only the messages that need that broker.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use rocketmq_client::{Message, Producer, ProducerBuilder, SendOptions, WhenUnreachable};
use rocketmq_transport::{Limit, RequestDeadline, test_support::LogSink};
use tokio::time::{Instant, sleep};

use super::{Servers, assert_absent, keyed, route, route_with, started};
use crate::{
    producer::ordered_sends::batches_of,
    support::{
        group_network::logged,
        network::{MS, ROUTE, Reply, SEND, Scripted, message},
        sweep,
        values::SECOND,
    },
};

/// How long a send with `key` waits until it fails for its absent broker.
async fn wait_of(producer: &Producer, key: u8) -> Duration {
    let error = producer.send(keyed(key)).await.expect_err("the broker is absent");
    assert_absent(&error);
    error.elapsed()
}

async fn waits_of<const N: usize>(producer: &Producer, keys: [u8; N]) -> Vec<Duration> {
    join_all(keys.map(|key| wait_of(producer, key))).await
}

#[tokio::test(start_paused = true)]
async fn sends_wait_until_their_own_broker_has_been_absent_for_their_timeout() {
    let (producer, servers) = started(|it| it).await;
    servers.change(route("ac")).await;
    let later = async {
        sleep(2 * SECOND).await;
        wait_of(&producer, 1).await
    };
    assert_eq!(tokio::join!(wait_of(&producer, 1), later), (3 * SECOND, 3 * SECOND));
    assert_eq!(waits_of(&producer, [1, 1, 4]).await, [3 * SECOND, Duration::ZERO, Duration::ZERO]);
    servers.change(route("a")).await;
    let waits = waits_of(&producer, [1, 1, 2, 2]).await;
    assert_eq!(waits, [3 * SECOND, Duration::ZERO, 3 * SECOND, 3 * SECOND]);

    let mut patient = SendOptions::default();
    patient.deadline = Some(RequestDeadline::after(120 * SECOND));
    let sent = tokio::join!(producer.send_with(keyed(1), patient), servers.list(route("abc"))).0;
    assert_eq!(sent.unwrap().broker(), "b");
    servers.change(route("ac")).await;
    assert_eq!(waits_of(&producer, [1, 1]).await, [3 * SECOND; 2], "this is another absence");
}

#[tokio::test(start_paused = true)]
async fn failing_at_once_floods_nothing_and_waits_for_no_name_server() {
    let configured = route_with("ac", |it| it["orderTopicConf"] = "a:1;b:1;c:1".into());
    let Reply::Body(_, body) = route("ac") else { unreachable!() };
    for (absent, later) in sweep::cases([
        (configured, configured),
        (route("ac"), Reply::Body(300 * MS, body)),
        (route("ac"), Reply::Silence),
    ]) {
        let (producer, servers) = started(|it| it).await;
        servers.change(absent).await;
        wait_of(&producer, 1).await;
        servers.route.set(later);
        let (log, lookups) = (LogSink::install(), servers.name_server.count(ROUTE));
        let waiter = async {
            loop {
                wait_of(&producer, 1).await;
            }
        };
        let others = async {
            for _ in 0..500 {
                assert_eq!(wait_of(&producer, 1).await, Duration::ZERO, "{later:?}");
                assert_absent(&producer.submit(keyed(1)).await.unwrap_err());
                producer.resume_all_keys();
                sleep(40 * MS).await;
            }
        };
        tokio::select! {
            biased;
            () = waiter => {}
            () = others => {}
        }
        let lookups = servers.name_server.count(ROUTE) - lookups;
        let lines = log.lines().iter().filter(|line| format!("{line:?}").contains("RMQ-C27")).count();
        assert!(lookups <= 25 && (1..=20).contains(&lines), "{lookups} lookups, {lines} lines in 20 s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rare_message_does_not_fail_for_an_absence_that_has_ended() {
    for submits in [false, true] {
        let (producer, servers) = started(|it| it).await;
        servers.change(route("ac")).await;
        wait_of(&producer, 1).await;
        servers.route.set(route("abc"));
        sleep(5 * SECOND).await;
        let send = async |key| match submits {
            true => producer.submit(keyed(key)).await.unwrap().await,
            false => producer.send(keyed(key)).await,
        };
        for sent in join_all([1, 4, 7].map(send)).await {
            assert_eq!(sent.unwrap().broker(), "b");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_in_an_outage_pauses_its_key_and_reaches_flush() {
    let (producer, servers) = started(|it| it).await;
    servers.change(route("ac")).await;
    wait_of(&producer, 1).await;
    let waiting = producer.submit(keyed(4)).await.unwrap();
    for key in [1, 4] {
        assert_absent(&producer.submit(keyed(key)).await.unwrap_err());
    }
    producer.submit(keyed(0)).await.unwrap().await.unwrap();
    assert_eq!(Vec::from_iter(producer.paused_keys().iter().map(|paused| &*paused.key)), ["1", "4"]);

    // The refusal of a later message does not stop the accepted one.
    servers.route.set(route("abc"));
    waiting.await.unwrap();
    assert_absent(&producer.flush().await.unwrap_err());
    assert_eq!(producer.submit(keyed(1)).await.unwrap_err().code_id(), "RMQ-C23");
    assert!(producer.resume_key("orders", "1"));
    producer.submit(keyed(1)).await.unwrap().await.unwrap();
    producer.flush().await.unwrap();
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn only_the_oldest_refusals_are_forgotten_and_the_topic_never_stops() {
    let (producer, servers) = started(|it| it.select_queue(|key, _| key.parse().unwrap_or(1) % 3)).await;
    servers.change(route("ac")).await;
    producer.submit(keyed(1)).await.unwrap().await.unwrap_err();
    let (log, _waiting) = (LogSink::install(), producer.submit(order(0)).await.unwrap());
    for number in 1..=65_538 {
        if number == 65_537 {
            assert!(!logged(&log, "paused_keys_forgotten"));
        }
        assert_absent(&producer.submit(order(number)).await.unwrap_err());
    }
    assert!(logged(&log, "paused_keys_forgotten"));
    assert_eq!(producer.paused_keys().len(), 65_537);
    let was_paused = ["1", "order-1", "order-2", "order-3"].map(|key| producer.resume_key("orders", key));
    assert_eq!(was_paused, [true, false, false, true]);
    producer.submit(keyed(0)).await.unwrap().await.unwrap();
}

fn order(number: usize) -> Message {
    message().with_sharding_key(format!("order-{number}")).expect("a valid key")
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_does_not_wait_for_outages_accepts_nothing_for_an_absent_broker() {
    let settings: [fn(ProducerBuilder) -> _; 2] =
        [|it| it.when_unreachable(WhenUnreachable::Fail), |it| it.attempts(1)];
    for settings in settings {
        let (producer, servers) = started(settings).await;
        servers.change(route("ac")).await;
        assert_absent(&producer.submit(keyed(1)).await.unwrap_err());
        assert_eq!(producer.paused_keys().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_has_filled_the_queue_of_an_absent_broker_goes_on_after_one_timeout() {
    let (producer, servers) = started(|it| it.auto_batch(batches_of(1))).await;
    servers.change(route("ac")).await;
    let began = Instant::now();
    for key in 10..100 {
        drop(producer.submit(keyed(key)).await);
    }
    assert_eq!(began.elapsed(), 3 * SECOND);
    producer.flush().await.unwrap_err();
    assert_eq!(producer.paused_keys().len(), 30);
}

#[tokio::test(start_paused = true)]
async fn calls_that_already_wait_when_their_broker_freezes_leave_capacity_for_others() {
    let limit = Limit { requests: 8, bytes: 1 << 20 };
    let (producer, servers) =
        started(|it| it.auto_batch(batches_of(1)).max_submitted(limit).timeout(60 * SECOND)).await;
    servers.brokers[1].freeze();
    let submit = async |key| producer.submit(keyed(key)).await.unwrap().await.unwrap();
    let other = async {
        sleep(MS).await;
        let began = Instant::now();
        submit(0).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        servers.brokers[1].thaw();
    };
    tokio::join!(join_all((0..20).map(|_| submit(1))), other);
}

/// Servers whose broker b reports that it has no replica, until the status is changed.
fn without_replica() -> (Servers, Scripted, Arc<AtomicI32>) {
    let (servers, status) = (Servers::new(route("abc")), Arc::new(AtomicI32::new(11)));
    let current = Arc::clone(&status);
    let broker = servers.network.peer("b:1", move |_, _| Reply::Stored(10 * MS, current.load(Relaxed)));
    (servers, broker, status)
}

/// Submits a message for each of 90 keys, and returns how many were refused and how many failed later.
async fn submit_burst(producer: &Producer) -> (usize, usize) {
    let (mut refused, mut pending) = (0, Vec::new());
    for key in 10..100 {
        match producer.submit(keyed(key)).await {
            Ok(send) => pending.push(send),
            Err(error) => refused += usize::from(error.code_id() == "RMQ-C29"),
        }
    }
    let failed = join_all(pending).await.iter().filter(|sent| sent.is_err()).count();
    assert_eq!(producer.paused_keys().len(), refused + failed);
    producer.resume_all_keys();
    (refused, failed)
}

#[tokio::test(start_paused = true)]
async fn submit_accepts_only_probes_for_a_broker_that_has_long_lacked_durability() {
    let (servers, broker, status) = without_replica();
    let producer = servers.network.producer().build().unwrap();
    for _ in 0..8 {
        submit_burst(&producer).await;
        sleep(SECOND).await;
    }
    let requests = broker.count(SEND);
    assert_eq!([submit_burst(&producer).await, submit_burst(&producer).await], [(28, 2), (29, 1)]);
    assert_eq!(broker.count(SEND), requests + 3);

    // Nothing is known after a pause, so all messages wait for the probe.
    status.store(0, Relaxed);
    sleep(60 * SECOND).await;
    assert_eq!(submit_burst(&producer).await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn submit_refuses_between_probes_if_it_does_not_wait_and_never_if_it_needs_no_durability() {
    let (servers, ..) = without_replica();
    let client = servers.network.client();
    let hasty = client.producer("hasty").when_unreachable(WhenUnreachable::Fail).build().unwrap();
    let lenient = client.producer("lenient").accept_not_durable(true).build().unwrap();
    for _ in 0..6 {
        hasty.send(keyed(1)).await.unwrap_err();
        assert_eq!([submit_burst(&hasty).await, submit_burst(&lenient).await], [(30, 0), (0, 0)]);
        sleep(SECOND).await;
    }
}
