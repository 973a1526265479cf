//! What it costs to find out whether a broker replicates again, and who waits for that meanwhile.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use rocketmq_client::{
    AutoBatch, BatchLimits, Duplicates, Message, Producer, ProducerBuilder, SendError, SendOptions,
};
use rocketmq_transport::Certainty::{NotSent, Unknown};
use tokio::time::{Instant, sleep};

use crate::{
    producer::ordered_sends::requests,
    support::{
        network::{MS, Network, ONE_QUEUE, ROUTE, Reply, SEND, STORED, Scripted, TWO_BROKERS, message},
        sweep,
        values::SECOND,
    },
};

/// The ways to send a list that the producer may divide.
pub(crate) const WAYS: [&str; 4] = ["submit with keys", "submit", "auto_batch", "send_batches"];

/// Sends `messages` in one of the [`WAYS`], and returns the outcome of each.
pub(crate) async fn send_list(
    producer: &Producer,
    way: &str,
    messages: &[Message],
) -> Vec<Result<(), SendError>> {
    match way {
        "auto_batch" => {
            let sent = join_all(messages.iter().map(|message| producer.send(message.clone()))).await;
            sent.into_iter().map(|sent| sent.map(drop)).collect()
        }
        "send_batches" => {
            let sent = producer.send_batches(messages, BatchLimits::default(), SendOptions::default()).await;
            let sent = sent.expect("valid messages").into_iter();
            sent.flat_map(|sent| vec![sent.result.map(drop); sent.messages.len()]).collect()
        }
        _ => {
            producer.resume_all_keys();
            let mut pending = Vec::new();
            for (number, mut message) in messages.iter().cloned().enumerate() {
                if way == "submit with keys" {
                    message = message.with_sharding_key((number % 5).to_string()).expect("a valid key");
                }
                pending.push(producer.submit(message).await);
            }
            // With an async closure, an incremental build crashes rustc 1.100.1.
            join_all(pending.into_iter().map(|pending| async { pending?.await.map(drop) })).await
        }
    }
}

/// Messages with the bodies 0 to 49.
fn events() -> Vec<Message> {
    (0..50).map(|number| Message::new("orders", number.to_string()).with_keys(["key"])).collect()
}

/// Adds a broker that responds with a status that can be changed. A failure takes `delay`.
fn broker(network: &Network, address: &str, delay: Duration, code: i32) -> (Scripted, Arc<AtomicI32>) {
    let status = Arc::new(AtomicI32::new(code));
    let current = status.clone();
    let script = move |_: &_, _| match current.load(Relaxed) {
        0 => Reply::Stored(MS, 0),
        code => Reply::Stored(delay, code),
    };
    (network.peer(address, script), status)
}

/// A message for broker a of [`TWO_BROKERS`] with the key 0, and for broker b with the key 1.
fn keyed(key: &str) -> Message {
    message().with_sharding_key(key).expect("a valid key")
}

#[tokio::test(start_paused = true)]
async fn a_probe_is_one_message_and_the_others_follow_it_in_order() {
    for way in sweep::cases(WAYS) {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let (broker, status) = broker(&network, "a:1", MS, 11);
        let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
        let began = Instant::now();
        while began.elapsed() < 20 * SECOND {
            assert!(send_list(&producer, way, &events()).await.iter().all(Result::is_err), "{way}");
            sleep(100 * MS).await;
        }
        let sent = requests(&broker);
        assert!(sent[1..].iter().all(|request| !request.contains(' ')), "{way}: {sent:?}");
        assert!((15..=28).contains(&sent.len()), "{way}: {sent:?}");

        status.store(0, Relaxed);
        sleep(SECOND).await;
        assert!(send_list(&producer, way, &events()).await.iter().all(Result::is_ok), "{way}");
        let rest = Vec::from_iter((1..50).map(|number| number.to_string())).join(" ");
        assert_eq!(requests(&broker)[sent.len()..], ["0", &rest], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_probe_of_a_list_may_be_stored() {
    for way in WAYS {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let (broker, _) = broker(&network, "a:1", MS, 11);
        let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
        producer.send(message()).await.unwrap_err();
        let began = Instant::now();
        let outcomes = send_list(&producer, way, &events()).await;
        assert!(began.elapsed() <= 4 * SECOND, "{way}");
        let sent = requests(&broker);
        for (number, outcome) in outcomes.into_iter().enumerate() {
            let expected = if sent.contains(&number.to_string()) { Unknown } else { NotSent };
            assert_eq!(outcome.unwrap_err().certainty(), expected, "{way}: {number} of {sent:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn send_batch_stays_one_request() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    let (broker, status) = broker(&network, "a:1", MS, 11);
    let producer = network.producer().build().unwrap();
    producer.send(message()).await.unwrap_err();
    status.store(0, Relaxed);
    producer.send_batch(&events(), SendOptions::default()).await.unwrap();
    assert_eq!(broker.count(SEND), 2);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_others_of_a_batch_do_not_wait_for_a_slow_probe_if_another_broker_works() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let (faulty, status) = broker(&network, "a:1", SECOND, 12);
    let healthy = network.always("b:1", Reply::Stored(MS, 0));
    let producer = network.producer().build().unwrap();
    producer.send(keyed("0")).await.unwrap_err();
    // Returns the number of messages that have waited.
    let round = async || {
        sleep(SECOND).await;
        let mut pending = Vec::new();
        for event in events() {
            pending.push(producer.submit(event).await.unwrap());
        }
        let receipts = join_all(pending).await.into_iter().map(Result::unwrap);
        receipts.filter(|receipt| receipt.elapsed() > 10 * MS).count()
    };
    for _ in 0..100 {
        assert!(round().await <= 1);
    }
    assert!(faulty.count(SEND) > 2 && requests(&faulty)[1..].iter().all(|request| !request.contains(' ')));
    assert_eq!(healthy.count(SEND), 100 + faulty.count(SEND) - 1);
    status.store(0, Relaxed);
    for _ in 0..70 {
        round().await;
    }
    assert_eq!(requests(&faulty).last().unwrap().split(' ').count(), 50);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_divided_after_a_lost_response_stays_unknown_and_keeps_its_ids() {
    for way in WAYS {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        // The batch loses its connection once another send has found the fault.
        let broker = network.peer("a:1", |_, number| match number {
            0 => Reply::Silence,
            _ => Reply::Stored(MS, 11),
        });
        let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
        let other = async {
            sleep(10 * MS).await;
            producer.send(message()).await.unwrap_err();
            broker.cut();
        };
        let events = events();
        let (outcomes, ()) = tokio::join!(send_list(&producer, way, &events), other);
        assert!(requests(&broker)[2..].iter().all(|request| !request.contains(' ')), "{way}");
        let batch = String::from_utf8_lossy(broker.seen(SEND)[0].body()).into_owned();
        for error in outcomes.into_iter().map(Result::unwrap_err) {
            assert!(error.certainty() == Unknown && batch.contains(error.message_id()), "{way}: {error}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn after_one_timeout_workers_spend_their_time_on_the_healthy_broker() {
    // A broker of version 5 waits 3 s for its replica.
    for (delay, code) in [(MS, 11), (3_001 * MS, 12)] {
        let network = Network::default();
        let names = network.name_server(TWO_BROKERS);
        let (faulty, status) = broker(&network, "a:1", delay, code);
        let healthy = network.always("b:1", STORED);
        let producer = network.producer().build().unwrap();
        let work = async |time| {
            let began = Instant::now();
            let worker = async |_| {
                while began.elapsed() < time {
                    drop(producer.send(keyed("0")).await);
                    producer.send(keyed("1")).await.unwrap();
                    sleep(100 * MS).await;
                }
            };
            join_all((0..16).map(worker)).await;
        };
        work(8 * SECOND).await;
        let before = [&healthy, &faulty].map(|broker| broker.count(SEND));
        work(30 * SECOND).await;
        assert!(healthy.count(SEND) - before[0] >= 16 * 300 * 9 / 10, "{}", healthy.count(SEND) - before[0]);
        assert!((7..=31).contains(&(faulty.count(SEND) - before[1])) && names.count(ROUTE) < 30);
        status.store(0, Relaxed);
        work(2 * SECOND).await;
        assert!(join_all((0..20).map(|_| producer.send(keyed("0")))).await.iter().all(Result::is_ok));
    }
}

/// Sends to broker a for 10 s. All sends must fail.
async fn fail_for_long(producer: &Producer) {
    let began = Instant::now();
    while began.elapsed() < 10 * SECOND {
        producer.send(keyed("0")).await.expect_err("a broker without durability");
        sleep(100 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn sends_still_wait_with_a_longer_timeout_or_after_a_quiet_time() {
    for (timeout, quiet) in [(60 * SECOND, Duration::ZERO), (3 * SECOND, 60 * SECOND)] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let (_, status) = broker(&network, "a:1", MS, 11);
        let client = network.client();
        fail_for_long(&client.producer("hasty").build().unwrap()).await;
        status.store(0, Relaxed);
        sleep(quiet).await;
        let producer = client.producer("patient").timeout(timeout).build().unwrap();
        for sent in join_all((0..20).map(|_| producer.send(keyed("0")))).await {
            sent.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_sends_after_a_long_outage_wait_for_a_quick_probe() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let (_, status) = broker(&network, "a:1", MS, 11);
    let producer = network.producer().build().unwrap();
    fail_for_long(&producer).await;
    status.store(0, Relaxed);
    sleep(2 * SECOND).await;
    for sent in join_all((0..8).map(|_| producer.send(keyed("0")))).await {
        sent.unwrap();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn two_short_faults_with_a_quiet_hour_between_them_are_no_long_outage() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    // The twelve one-way messages between the two failures count too.
    network.peer("a:1", |_, number| Reply::Stored(MS, if number < 14 { 11 } else { 0 }));
    let producer = network.producer().build().unwrap();
    producer.send(keyed("0")).await.unwrap_err();
    // The route stays in use, so that the client keeps what it knows of the broker.
    for _ in 0..12 {
        sleep(300 * SECOND).await;
        producer.send_oneway(keyed("0")).await.unwrap();
    }
    let sent = join_all((0..20).map(|_| producer.send(keyed("0")))).await;
    assert_eq!(sent.iter().filter(|sent| sent.is_ok()).count(), 19);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_loop_does_not_use_up_its_input_while_no_broker_of_the_topic_works() {
    for (message, route) in [(message(), ONE_QUEUE), (keyed("0"), ONE_QUEUE), (message(), TWO_BROKERS)] {
        let network = Network::default();
        network.name_server(route);
        network.always("b:1", Reply::Answer(MS, 16, "no permission"));
        network.peer("a:1", |_, number| Reply::Stored(MS, if number < 12 { 11 } else { 0 }));
        let producer = network.producer().build().unwrap();
        let mut failed = 0;
        for _ in 0..1_000 {
            failed += usize::from(producer.send(message.clone()).await.is_err());
        }
        assert_eq!(failed, 12);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_is_known_to_be_down_is_no_reason_to_fail_early() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.peer("a:1", |_, number| Reply::Stored(MS, if number < 12 { 11 } else { 0 }));
    let producer = network.producer().build().unwrap();
    producer.send(keyed("1")).await.unwrap_err();
    let mut failed = 0;
    for _ in 0..1_000 {
        failed += usize::from(producer.send(keyed("0")).await.is_err());
    }
    assert_eq!(failed, 12);
}

#[tokio::test(start_paused = true)]
async fn sends_without_keys_wait_for_the_broker_whose_fault_is_short() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    broker(&network, "a:1", MS, 11);
    network.peer("b:1", |_, number| Reply::Stored(MS, if number == 0 { 10 } else { 0 }));
    let producer = network.producer().build().unwrap();
    fail_for_long(&producer).await;
    producer.send(keyed("1")).await.unwrap_err();
    for sent in join_all((0..20).map(|_| producer.send(message()))).await {
        assert_eq!(sent.unwrap().broker(), "b");
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_that_could_not_be_retried_probes_half_a_minute_after_the_replica_is_listed() {
    let settings: [fn(ProducerBuilder) -> _; 2] =
        [|it| it.duplicates(Duplicates::Forbid), |it| it.attempts(1)];
    let with_replica = &*TWO_BROKERS.replace(r#"0:"a:1""#, r#"0:"a:1",1:"a:2""#).leak();
    // The shorter absence ends before a regular lookup would show it.
    for (settings, absence) in settings.into_iter().zip([60, 15]) {
        let network = Network::default();
        let (_, route) = network.changing_name_server(Reply::Body(Duration::ZERO, with_replica));
        let (faulty, status) = broker(&network, "a:1", MS, 11);
        network.always("b:1", STORED);
        let producer = settings(network.producer()).build().unwrap();
        producer.send(keyed("1")).await.unwrap();
        sleep(2 * SECOND).await;
        route.set(Reply::Body(Duration::ZERO, TWO_BROKERS));
        producer.send(keyed("0")).await.unwrap_err();
        let send_for = async |seconds| {
            for _ in 0..seconds {
                sleep(SECOND).await;
                producer.send(message()).await.unwrap();
            }
        };
        send_for(absence).await;
        route.set(Reply::Body(Duration::ZERO, with_replica));
        send_for(29).await;
        assert_eq!(faulty.count(SEND), 1);
        status.store(0, Relaxed);
        send_for(60).await;
        assert!(faulty.count(SEND) > 10, "{absence}: {}", faulty.count(SEND));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn without_a_change_of_the_route_such_a_send_probes_every_three_minutes() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let (faulty, status) = broker(&network, "a:1", MS, 10);
    network.always("b:1", STORED);
    let producer = network.producer().duplicates(Duplicates::Forbid).build().unwrap();
    producer.send(keyed("0")).await.unwrap_err();
    let failures_in = async |seconds| {
        let mut failures = 0;
        for _ in 0..seconds {
            sleep(SECOND).await;
            let sent = join_all((0..4).map(|_| producer.send(message()))).await;
            failures += sent.iter().filter(|sent| sent.is_err()).count();
        }
        failures
    };
    assert_eq!((failures_in(400).await, faulty.count(SEND)), (2, 3));
    status.store(0, Relaxed);
    assert_eq!(failures_in(200).await, 0);
    assert!(faulty.count(SEND) > 50);
}
