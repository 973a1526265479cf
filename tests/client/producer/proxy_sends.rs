//! Sends through Apache's proxy, which has several brokers at one address and enforces the message types of
//! topics.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{Duplicates, Message, Producer, SendOptions};
use rocketmq_transport::{Certainty, Command};
use tokio::time::sleep;

use crate::support::network::{HEARTBEAT, MS, Network, Reply, SEND, STORED, Scripted, answer, lock, message};

const ROUTE: &str = r#"{"brokerDatas":[
    {"brokerName":"a","brokerAddrs":{0:"proxy:2"}},
    {"brokerName":"b","brokerAddrs":{0:"proxy:2"}}],
    "queueDatas":[
    {"brokerName":"a","perm":6,"readQueueNums":1,"writeQueueNums":1},
    {"brokerName":"b","perm":6,"readQueueNums":1,"writeQueueNums":1}]}"#;
const NOT_FIFO: Reply =
    answer(13, "TopicMessageType validate failed, the expected type is NORMAL, but actual type is FIFO");
const NOT_NORMAL: Reply =
    answer(13, "TopicMessageType validate failed, the expected type is FIFO, but actual type is NORMAL");

#[derive(Default)]
struct State {
    is_fifo: bool,
    /// The reply to all requests for broker a.
    fault: Option<Reply>,
    stored: usize,
}

fn proxy(network: &Network) -> (Scripted, Arc<Mutex<State>>) {
    network.name_server(ROUTE);
    let shared = Arc::new(Mutex::new(State::default()));
    let state = shared.clone();
    let proxy = network.peer("proxy:2", move |request, _| {
        let mut state = lock(&state);
        let broker = request.field("n").or_else(|| request.field("bname")).expect("a proxy needs the name");
        match state.fault {
            Some(fault) if broker == "a" => fault,
            _ if request.code().0 != SEND => Reply::Offset(Duration::ZERO, 0),
            _ if has_key(request) == state.is_fifo => {
                state.stored += 1;
                STORED
            }
            _ if state.is_fifo => NOT_NORMAL,
            _ => NOT_FIFO,
        }
    });
    (proxy, shared)
}

fn has_key(request: &Command) -> bool {
    request.field("i").is_some_and(|properties| properties.contains("__SHARDINGKEY"))
}

fn keyed() -> Message {
    message().with_sharding_key("customer-17").expect("a valid key").with_tag("paid")
}

/// How many of 50 sends, two a second, try broker a.
async fn tries_of_a(producer: &Producer) -> usize {
    let mut tries = 0;
    for _ in 0..50 {
        let receipt = producer.send(message()).await.expect("broker b takes it");
        tries += usize::from(receipt.attempts().iter().any(|attempt| attempt.broker() == "a"));
        sleep(500 * MS).await;
    }
    tries
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_frozen_broker_delays_one_send_keeps_the_shared_connection_and_is_used_again() {
    // The proxy may report its own timeout.
    for fault in [Reply::Silence, Reply::Answer(3_000 * MS, 1, "wait response on the channel timeout")] {
        let network = Network::default();
        let (proxy, state) = proxy(&network);
        let producer = network.producer().build().unwrap();
        assert_eq!(tries_of_a(&producer).await, 25);
        lock(&state).fault = Some(fault);
        assert_eq!((tries_of_a(&producer).await, proxy.connections()), (1, (1, 0)));
        sleep(50_000 * MS).await;
        assert_eq!(tries_of_a(&producer).await, 0);
        lock(&state).fault = None;
        sleep(2_100 * MS).await;
        assert_eq!((tries_of_a(&producer).await, proxy.connections()), (25, (1, 0)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_one_way_producer_notices_a_frozen_broker() {
    let network = Network::default();
    let (_, state) = proxy(&network);
    let producer = network.producer().build().unwrap();
    tries_of_a(&producer).await;
    lock(&state).fault = Some(Reply::Silence);
    sleep(35_000 * MS).await;
    for _ in 0..10 {
        assert_eq!(producer.send_oneway(message()).await.unwrap().queue().broker(), "b");
    }
}

#[tokio::test(start_paused = true)]
async fn reading_offsets_of_a_frozen_broker_keeps_the_shared_connection() {
    let network = Network::default();
    let (proxy, state) = proxy(&network);
    lock(&state).fault = Some(Reply::Silence);
    let offsets = network.client().offsets();
    assert!(offsets.latest(offsets.queues("orders").await.unwrap()).await.into_complete().is_err());
    sleep(80_000 * MS).await;
    assert_eq!(proxy.connections(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_healthy_proxy_gets_no_pings_and_a_dead_connection_to_it_is_replaced() {
    let network = Network::default();
    let (old, _) = proxy(&network);
    let producer = network.producer().build().unwrap();
    tries_of_a(&producer).await;
    assert_eq!(old.count(HEARTBEAT), 1);
    old.freeze();
    let (new, _) = proxy(&network);
    // Its outcome depends on whether the retry comes before the new connection.
    let _ = producer.send(message()).await;
    sleep(5_000 * MS).await;
    assert_eq!((tries_of_a(&producer).await, new.connections()), (25, (1, 0)));
}

#[tokio::test(start_paused = true)]
async fn a_sharding_key_works_with_both_types_of_topic_also_if_the_type_changes() {
    let network = Network::default();
    let (proxy, state) = proxy(&network);
    let producer = network.producer().duplicates(Duplicates::Forbid).build().unwrap();
    let mut once = SendOptions::default();
    once.attempts = Some(1.try_into().unwrap());
    for (is_fifo, attempts) in [(true, 1), (false, 2), (false, 1), (true, 2), (true, 1)] {
        lock(&state).is_fifo = is_fifo;
        assert_eq!(producer.send_with(keyed(), once.clone()).await.unwrap().attempts().len(), attempts);
    }
    let sends = proxy.seen(SEND);
    assert!(
        sends
            .iter()
            .all(|send| send.field("n") == sends[0].field("n") && send.field("i").unwrap().contains("paid"))
    );
    assert_eq!(lock(&state).stored, 5);
}

#[tokio::test(start_paused = true)]
async fn a_one_way_message_with_a_sharding_key_is_not_refused_unnoticed() {
    let network = Network::default();
    let (_, state) = proxy(&network);
    network.always("ns:1", Reply::ProxyRoute(ROUTE));
    let producer = network.producer().build().unwrap();
    producer.send_oneway(keyed()).await.unwrap();
    sleep(MS).await;
    assert_eq!(lock(&state).stored, 1);
}

#[tokio::test(start_paused = true)]
async fn refusals_of_a_type_that_another_request_cannot_avoid_end_the_send() {
    let network = Network::default();
    network.name_server(ROUTE);
    network.peer("proxy:2", |request, _| if has_key(request) { NOT_FIFO } else { NOT_NORMAL });
    let producer = network.producer().build().unwrap();
    for (message, attempts) in [(message(), 1), (keyed(), 2)] {
        let error = producer.send(message).await.unwrap_err();
        assert_eq!((error.attempts().len(), error.certainty()), (attempts, Certainty::Refused), "{error}");
    }
}
