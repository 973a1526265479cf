//! Attempt limits and timeouts, and sends that fail fast.

use std::{num::NonZeroU32, time::Duration};

use rocketmq_client::{
    Attempt, AutoBatch, Duplicates, MessageQueue, SendError, SendErrorKind, SendOptions, SendStatus,
    WhenUnreachable,
};
use rocketmq_transport::{Certainty, Stage, TransportErrorKind};
use tokio::time::sleep;

use crate::support::network::{
    MS, Network, ONE_BROKER, Reply, SEND, STORED, THREE_BROKERS, TWO_BROKERS, answer, message,
};

fn elapsed(error: &SendError) -> Vec<Duration> {
    error.attempts().iter().map(Attempt::elapsed).collect()
}

fn options(set: impl FnOnce(&mut SendOptions)) -> SendOptions {
    let mut options = SendOptions::default();
    set(&mut options);
    options
}

#[tokio::test(start_paused = true)]
async fn a_further_attempt_begins_at_the_limit_of_the_last_one_and_all_end_at_the_deadline() {
    let network = Network::default();
    network.name_server(THREE_BROKERS);
    for address in ["a:1", "b:1", "c:1"] {
        network.always(address, Reply::Silence);
    }
    // A new producer does not know yet that all brokers are silent.
    let producer =
        || network.producer().timeout(900 * MS).attempts(6).attempt_timeout(250 * MS).build().unwrap();
    let error = producer().send(message()).await.unwrap_err();
    assert_eq!(elapsed(&error), [900 * MS, 650 * MS, 400 * MS]);
    let plans: Vec<_> = error.attempts().iter().map(|attempt| attempt.plan().end_within()).collect();
    assert_eq!(plans, [250 * MS, 250 * MS, 400 * MS], "the plans are in the error");

    let shorter = options(|options| options.attempt_timeout = Some(100 * MS));
    let error = producer().send_with(message(), shorter).await.unwrap_err();
    assert_eq!(elapsed(&error), [900 * MS, 800 * MS, 700 * MS]);
    let single = options(|options| options.attempts = NonZeroU32::new(1));
    let error = producer().send_with(message(), single).await.unwrap_err();
    assert_eq!(elapsed(&error), [900 * MS]);
}

#[tokio::test(start_paused = true)]
async fn without_duplicates_the_limit_of_an_attempt_ends_with_the_first_byte() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.blackhole("a:1");
    network.always("b:1", Reply::Stored(500 * MS, 0));
    let settings = network.producer().duplicates(Duplicates::Forbid).attempt_timeout(50 * MS);
    let producer = settings.build().unwrap();
    let mut elapsed = Vec::new();
    for _ in 0..2 {
        elapsed.push(producer.send(message()).await.unwrap().elapsed());
    }
    elapsed.sort();
    assert_eq!(elapsed, [500 * MS, 550 * MS]);
}

#[tokio::test(start_paused = true)]
async fn a_send_that_does_not_wait_fails_as_soon_as_every_broker_has_refused_it() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let producer = network.producer().when_unreachable(WhenUnreachable::Fail).build().unwrap();
    // The brokers refuse the first send, and are not dialled again for the next ones.
    for _ in 0..3 {
        let error = producer.send(message()).await.unwrap_err();
        assert_eq!((error.elapsed(), error.certainty()), (Duration::ZERO, Certainty::NotSent), "{error}");
        assert_eq!((error.attempts().len(), error.stage()), (2, Stage::Connect), "{error}");
    }
    let brokers = ["a:1", "b:1"].map(|address| network.always(address, STORED));
    let patient = options(|options| options.when_unreachable = Some(WhenUnreachable::Wait));
    producer.send_with(message(), patient).await.unwrap();
    producer.send(message()).await.unwrap();
    assert_eq!(brokers.iter().map(|broker| broker.count(SEND)).sum::<usize>(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_send_that_does_not_wait_for_connections_still_waits_for_a_busy_broker() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let busy = network.peer("b:1", |_, number| if number == 0 { answer(2, "busy") } else { STORED });
    let producer = network.producer().when_unreachable(WhenUnreachable::Fail).build().unwrap();
    let receipt = producer.send(message()).await.unwrap();
    assert_eq!((receipt.broker(), busy.count(SEND)), ("b", 2));
    // A send to one queue also fails fast, even though another broker accepts connections.
    let queue = options(|options| {
        options.queue = Some(MessageQueue::new("orders", "a", 0));
    });
    let error = producer.send_with(message(), queue).await.unwrap_err();
    assert_eq!((error.elapsed(), error.certainty()), (Duration::ZERO, Certainty::NotSent), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_send_that_does_not_wait_finds_a_broker_that_has_moved() {
    let network = Network::default();
    let (_, route) = network.changing_name_server(Reply::Body(Duration::ZERO, ONE_BROKER));
    let old = network.always("a:1", STORED);
    let producer = network.producer().when_unreachable(WhenUnreachable::Fail).build().unwrap();
    producer.send(message()).await.unwrap();
    // Wait out the rate limit on route lookups.
    sleep(1_000 * MS).await;
    network.remove("a:1");
    old.cut();
    network.always("a:2", STORED);
    route.set(Reply::Body(5 * MS, ONE_BROKER_MOVED));
    let receipt = producer.send(message()).await.unwrap();
    let refused = |attempt: &Attempt| match attempt.error() {
        Some(SendErrorKind::Transport(error)) => matches!(error.kind(), TransportErrorKind::ConnectFailed(_)),
        _ => false,
    };
    assert!(receipt.attempts().iter().any(refused), "{receipt:?}");
}

/// Sends a message in each way that waits for a response, and accepts any status of a stored message.
async fn send_in_every_way(network: &Network) -> [(&'static str, Result<SendStatus, SendError>); 6] {
    let builder = || network.producer().accept_not_durable(true);
    let producer = builder().build().expect("valid settings");
    let batching = builder().auto_batch(AutoBatch::default()).build().expect("valid settings");
    let queue = options(|options| options.queue = Some(MessageQueue::new("orders", "a", 0)));
    let keyed = message().with_sharding_key("customer-17").expect("a valid key");
    let batch = producer.send_batch(&[message(), message()], SendOptions::default()).await;
    let half = producer.begin_transaction(message(), SendOptions::default()).await;
    [
        ("send", producer.send(message()).await.map(|receipt| receipt.status())),
        ("to a queue", producer.send_with(message(), queue).await.map(|receipt| receipt.status())),
        ("by key", producer.send(keyed).await.map(|receipt| receipt.status())),
        ("batch", batch.map(|receipt| receipt.status())),
        ("transaction", half.map(|transaction| transaction.receipt().status())),
        ("auto_batch", batching.send(message()).await.map(|receipt| receipt.status())),
    ]
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_send_waits_for_a_busy_broker_and_has_the_status_of_the_broker() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let busy = network.always("a:1", answer(2, "busy"));
    let mut attempts = 0;
    for (kind, sent) in send_in_every_way(&network).await {
        let error = sent.unwrap_err();
        assert_eq!((error.elapsed(), error.code_id()), (2_950 * MS, "RMQ-C08"), "{kind}");
        attempts += error.attempts().len();
    }
    assert_eq!(busy.count(SEND), attempts);

    let network = Network::default();
    network.name_server(ONE_BROKER);
    let slow_disk = network.always("a:1", Reply::Stored(Duration::ZERO, 10));
    for (kind, sent) in send_in_every_way(&network).await {
        assert_eq!(sent.unwrap(), SendStatus::FlushDiskTimeout, "{kind}");
    }
    assert_eq!(slow_disk.count(SEND), 6);
}

/// The route with one broker after it has moved to `a:2`.
const ONE_BROKER_MOVED: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"a:2"}}],
    "queueDatas":[{"brokerName":"a","perm":6,"readQueueNums":2,"writeQueueNums":2}]}"#;
