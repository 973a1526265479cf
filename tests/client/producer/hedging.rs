//! Which sends are hedged with a request to another broker.

use std::{sync::Arc, time::Duration};

use rocketmq_client::{Delay, Message, Producer, SendOptions};
use rocketmq_transport::Stage;

use super::slow_cluster::requests;
use crate::support::{
    link::Link,
    network::{MS, Network, Reply, STORED, Scripted, TWO_BROKERS, answer, message},
    values::{HOUR, SECOND},
};

/// The first broker that gets a message pauses for 2.4 s.
fn pausing_cluster(attempt_timeout: Duration) -> (Producer, [Scripted; 2]) {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let producer = network.producer().attempt_timeout(attempt_timeout).build().expect("valid settings");
    (producer, network.brokers([Reply::Stored(2_400 * MS, 0), STORED]))
}

#[tokio::test(start_paused = true)]
async fn a_timer_message_is_only_hedged_on_request_so_that_a_recall_covers_it() {
    for (attempt_timeout, copies) in [(Duration::MAX, 1), (SECOND, 2)] {
        let (producer, brokers) = pausing_cluster(attempt_timeout);
        let receipt = producer.send(message().with_delay(Delay::After(HOUR))).await.unwrap();
        assert_eq!(requests(&brokers), copies);
        assert_eq!(receipt.may_have_duplicate(), copies > 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_half_message_is_only_hedged_on_request() {
    for (attempt_timeout, copies) in [(Duration::MAX, 1), (SECOND, 2)] {
        let (producer, brokers) = pausing_cluster(attempt_timeout);
        let transaction = producer.begin_transaction(message(), SendOptions::default()).await.unwrap();
        assert_eq!(requests(&brokers), copies);
        assert_eq!(transaction.receipt().may_have_duplicate(), copies > 1);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_message_is_not_hedged_while_the_socket_accepts_its_bytes() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.brokers([STORED]);
    let link = Link::new(network.clone(), 2 * MS).with_socket_buffer(16 << 10);
    link.set_upstream(800_000);
    let producer = network.producer().connector(Arc::new(link)).build().unwrap();
    for _ in 0..8 {
        let receipt = producer.send(Message::new("orders", vec![7; 2_000_000])).await.unwrap();
        assert_eq!(receipt.attempts().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_is_hedged_once_the_socket_stops_accepting_its_bytes() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.stalled("a:1");
    network.always("b:1", STORED);
    let producer = network.producer().build().unwrap();
    let mut first_attempts = Vec::new();
    // One of the two sends begins at the stalled broker.
    for _ in 0..2 {
        let receipt = producer.send(Message::new("orders", vec![7; 200_000])).await.unwrap();
        first_attempts.push((receipt.attempts()[0].stage(), receipt.elapsed()));
    }
    let is_hedged = |&(stage, elapsed): &(_, Duration)| stage == Stage::Writing && elapsed < 2_010 * MS;
    assert!(first_attempts.iter().any(is_hedged), "{first_attempts:?}");
}

#[tokio::test(start_paused = true)]
async fn the_first_attempt_is_awaited_when_no_time_is_left_to_retry_a_refused_hedge() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let brokers = network.brokers([Reply::Stored(2_990 * MS, 0), answer(2, "busy")]);
    let receipt = network.producer().build().unwrap().send(message()).await.unwrap();
    assert_eq!((receipt.elapsed(), receipt.may_have_duplicate()), (2_990 * MS, false));
    assert!((3..=7).contains(&requests(&brokers)), "{:?}", receipt.attempts());
}
