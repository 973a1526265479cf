//! Brokers that move, disappear and return: a send finds them within its budget.

use std::{num::NonZeroU32, time::Duration};

use rocketmq_client::{Message, MessageQueue, Producer, Resolution, SendOptions, UnknownMessage};
use rocketmq_transport::{Certainty, RequestDeadline};
use tokio::time::{Instant, sleep};

use crate::support::{
    network::{
        ChangingReply, HEARTBEAT, MS, Network, ONE_BROKER, QUERY, ROUTE, Reply, SEND, STORED, Scripted,
        TWO_BROKERS, answer, message,
    },
    values::SECOND,
};

const OLD: Reply = Reply::Body(Duration::ZERO, ONE_BROKER);
const NEW: Reply = Reply::Body(Duration::ZERO, MOVED);

/// Broker a of [`ONE_BROKER`] at another address.
const MOVED: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"moved:1"}}],
    "queueDatas":[{"brokerName":"a","perm":6,"readQueueNums":2,"writeQueueNums":2}]}"#;

/// The behaviour of the old address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OldAddress {
    /// Refuses connections.
    Refuses,
    /// Never completes a dial.
    Silent,
}

/// A producer whose only broker has disappeared after a first message.
struct Moved {
    network: Network,
    names: Scripted,
    routes: ChangingReply,
    producer: Producer,
}

impl Moved {
    async fn new(old: OldAddress, attempts: u32) -> Self {
        let network = Network::default();
        let (names, routes) = network.changing_name_server(OLD);
        let broker = network.always("a:1", STORED);
        let producer = network.producer().attempts(attempts).build().expect("good settings");
        producer.send(message()).await.expect("the broker is there");
        sleep(SECOND).await;
        match old {
            OldAddress::Refuses => network.remove("a:1"),
            OldAddress::Silent => network.blackhole("a:1"),
        }
        broker.cut();
        sleep(MS).await;
        Self { network, names, routes, producer }
    }
}

#[tokio::test(start_paused = true)]
async fn the_send_that_misses_a_moved_broker_finds_it() {
    for (old, longest) in [(OldAddress::Refuses, Duration::ZERO), (OldAddress::Silent, 200 * MS)] {
        for attempts in [1, 3] {
            let Moved { network, names, routes, producer } = Moved::new(old, attempts).await;
            let moved = network.always("moved:1", STORED);
            routes.set(NEW);
            let receipt = producer.send(message()).await.unwrap();
            assert!(receipt.elapsed() <= longest, "{old:?} {attempts}: {:?}", receipt.attempts());
            let [first, second] = receipt.attempts() else { panic!("{:?}", receipt.attempts()) };
            assert_eq!((first.peer().as_str(), first.certainty()), ("a:1", Some(Certainty::NotSent)));
            assert_eq!((second.peer().as_str(), second.certainty()), ("moved:1", None));
            assert_eq!(producer.send(message()).await.unwrap().attempts().len(), 1);
            assert_eq!((moved.count(SEND), names.count(ROUTE)), (2, 2));
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_in_a_container_that_moves_is_found_at_its_translated_address() {
    /// Broker a at two addresses in the network of its containers.
    const CONTAINERS: [&str; 2] = [
        r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"172.17.0.3:10911"}}],
            "queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":2}]}"#,
        r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"172.17.0.9:20911"}}],
            "queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":2}]}"#,
    ];
    let [before, after] = CONTAINERS.map(|route| Reply::Body(Duration::ZERO, route));
    let network = Network::default();
    let (_names, routes) = network.changing_name_server(before);
    let old = network.always("10.0.0.1:10911", STORED);
    let map = "172.17.0.3=10.0.0.1;172.17.0.9:20911=[::1]:30911";
    let producer = network.producer().address_map(map).build().unwrap();
    let sends = tokio::spawn({
        let producer = producer.clone();
        async move {
            for _ in 0..1_000 {
                producer.send(message()).await.expect("a living broker");
                sleep(MS).await;
            }
        }
    });
    sleep(500 * MS).await;
    network.remove("10.0.0.1:10911");
    old.cut();
    sleep(300 * MS).await;
    let moved = network.always("[::1]:30911", STORED);
    routes.set(after);
    sends.await.unwrap();
    assert_eq!(old.count(SEND) + moved.count(SEND), 1_000);
    assert!(moved.count(SEND) > 400 && moved.count(HEARTBEAT) == 1);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_disappears_silently_fails_only_the_sends_in_flight() {
    let network = Network::default();
    let (_names, routes) = network.changing_name_server(OLD);
    network.peer("a:1", |_, number| if number == 0 { STORED } else { Reply::Silence });
    let producer = network.producer().build().unwrap();
    producer.send(message()).await.unwrap();
    sleep(SECOND).await;
    network.blackhole("a:1");
    network.always("moved:1", STORED);
    routes.set(NEW);
    // The connection still seems to be alive.
    let error = producer.send(message()).await.unwrap_err();
    assert_eq!((error.certainty(), error.elapsed()), (Certainty::Unknown, 3 * SECOND));
    sleep(MS).await;
    assert_eq!(producer.send(message()).await.unwrap().elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn sends_to_one_queue_and_one_way_sends_find_a_moved_broker() {
    for old in [OldAddress::Refuses, OldAddress::Silent] {
        let Moved { network, routes, producer, .. } = Moved::new(old, 3).await;
        let moved = network.always("moved:1", STORED);
        routes.set(NEW);
        producer.send_oneway(message()).await.unwrap();

        let Moved { network: other, routes, producer, .. } = Moved::new(old, 3).await;
        let again = other.always("moved:1", STORED);
        routes.set(NEW);
        let mut options = SendOptions::default();
        options.queue = Some(MessageQueue::new("orders", "a", 1));
        let receipt = producer.send_with(message(), options).await.unwrap();
        assert_eq!(receipt.attempts().last().unwrap().queue().id(), 1);
        sleep(MS).await;
        assert_eq!((moved.count(SEND), again.count(SEND)), (1, 1), "{old:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_looks_up_a_moved_broker_until_its_budget_ends() {
    for old in [OldAddress::Refuses, OldAddress::Silent] {
        let Moved { network, names, routes, producer } = Moved::new(old, 3).await;
        let moved = network.always("moved:1", STORED);
        let sending = tokio::spawn({
            let producer = producer.clone();
            async move { producer.send(message()).await }
        });
        sleep(2 * SECOND).await;
        routes.set(NEW);
        let receipt = sending.await.unwrap().unwrap();
        assert!(receipt.elapsed() < 3 * SECOND, "{old:?}: {:?}", receipt.attempts());
        assert_eq!(moved.count(SEND), 1);
        assert!(names.count(ROUTE) <= 8, "{old:?}: {}", names.count(ROUTE));
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_server_with_an_old_route_does_not_hide_a_newer_one() {
    let network = Network::default();
    let addresses = ["ns:1", "ns:2"];
    let names = addresses.map(|address| network.always(address, OLD));
    let broker = network.always("a:1", STORED);
    let producer = network.producer().namesrv("ns:1;ns:2").build().unwrap();
    producer.send(message()).await.unwrap();
    sleep(SECOND).await;
    network.remove("a:1");
    broker.cut();
    network.always("moved:1", STORED);
    // The name server that the client has asked does not learn of the move.
    let other = names.iter().position(|server| server.count(ROUTE) == 0).unwrap();
    network.always(addresses[other], NEW);
    let receipt = producer.send(message()).await.unwrap();
    assert!(receipt.elapsed() <= 200 * MS, "{:?}", receipt.attempts());
    for _ in 0..10 {
        sleep(30 * SECOND).await;
        assert_eq!(producer.send(message()).await.unwrap().attempts().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_producer_follows_a_moved_broker() {
    let Moved { network, routes, producer, .. } = Moved::new(OldAddress::Silent, 3).await;
    let moved = network.always("moved:1", STORED);
    routes.set(NEW);
    sleep(100 * SECOND).await;
    let beats = moved.count(HEARTBEAT);
    assert!((3..=4).contains(&beats), "{beats}");
    let old = network.always("a:1", STORED);
    sleep(100 * SECOND).await;
    assert_eq!(old.connections(), (0, 0), "a broker that is in no route is left alone");
    let receipt = producer.send(message()).await.unwrap();
    assert_eq!((receipt.elapsed(), receipt.attempts().len()), (Duration::ZERO, 1));
}

#[tokio::test(start_paused = true)]
async fn a_healthy_broker_does_not_hide_that_another_has_moved() {
    const ONE_MOVED: &str = r#"{"brokerDatas":[
        {"brokerName":"a","brokerAddrs":{"0":"moved:1"}},
        {"brokerName":"b","brokerAddrs":{"0":"b:1"}}],
        "queueDatas":[
        {"brokerName":"a","perm":6,"writeQueueNums":1},
        {"brokerName":"b","perm":6,"writeQueueNums":1}]}"#;
    let network = Network::default();
    let (names, routes) = network.changing_name_server(Reply::Body(Duration::ZERO, TWO_BROKERS));
    let [a, _b] = network.brokers([STORED]);
    let producer = network.producer().build().unwrap();
    for _ in 0..2 {
        producer.send(message()).await.unwrap();
    }
    sleep(SECOND).await;
    network.remove("a:1");
    a.cut();
    sleep(MS).await;
    let moved = network.always("moved:1", STORED);
    routes.set(Reply::Body(Duration::ZERO, ONE_MOVED));
    // The first send that misses broker a is stored by broker b.
    while producer.send(message()).await.unwrap().attempts().len() == 1 {}
    sleep(MS).await;
    assert_eq!((names.count(ROUTE), moved.count(HEARTBEAT)), (2, 1));
    for _ in 0..10 {
        assert_eq!(producer.send(message()).await.unwrap().attempts().len(), 1);
    }
    assert_eq!(moved.count(SEND), 5);
}

#[tokio::test(start_paused = true)]
async fn a_misdirected_send_continues_at_the_responsible_broker() {
    for (code, remark) in [
        (17, "topic[orders] not exist"),
        (16, "the broker[a] sending message is forbidden"),
        (14, "service not available now. It may be caused by one of the following reasons: ... slave"),
        (1500, "going away"),
        (29, "request queueId[1] is illegal, TopicConfig"),
        (1, "request queueId[1] is illegal, TopicConfig"),
    ] {
        let network = Network::default();
        let (_names, routes) = network.changing_name_server(OLD);
        let old =
            network.peer("a:1", move |_, number| if number == 0 { STORED } else { answer(code, remark) });
        let moved = network.always("moved:1", STORED);
        let producer = network.producer().build().unwrap();
        producer.send(message()).await.unwrap();
        sleep(SECOND).await;
        routes.set(NEW);
        let receipt = producer.send(message()).await.unwrap();
        assert_eq!(receipt.elapsed(), Duration::ZERO, "{code}: {:?}", receipt.attempts());
        // A broker that is going away gets the message once more on a new connection.
        let refused = if code == 1500 { 2 } else { 1 };
        assert_eq!((old.count(SEND), moved.count(SEND)), (1 + refused, 1), "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_request_waits_for_a_topic_that_is_being_created_elsewhere() {
    let network = Network::default();
    let (_names, routes) = network.changing_name_server(OLD);
    let old = network.always("a:1", answer(17, "topic[orders] not exist"));
    let moved = network.always("moved:1", STORED);
    let producer = network.producer().build().unwrap();
    let sending = tokio::spawn(async move { producer.send(message()).await });
    sleep(SECOND).await;
    routes.set(NEW);
    assert!(sending.await.unwrap().unwrap().elapsed() < 2 * SECOND);
    assert_eq!((old.count(SEND), moved.count(SEND)), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_returns_to_its_address_is_found_whatever_the_route_was_meanwhile() {
    for between in [OLD, answer(17, "no route"), Reply::Silence, Reply::Cut] {
        let Moved { network, routes, producer, .. } = Moved::new(OldAddress::Refuses, 3).await;
        routes.set(between);
        let sending = tokio::spawn({
            let producer = producer.clone();
            async move { producer.send(message()).await }
        });
        sleep(500 * MS).await;
        let back = network.always("a:1", STORED);
        let receipt = sending.await.unwrap().unwrap();
        assert!(receipt.elapsed() < 2 * SECOND, "{between:?}: {:?}", receipt.attempts());
        assert_eq!(back.count(SEND), 1);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn many_sends_that_miss_their_broker_share_a_few_lookups() {
    let Moved { names, producer, .. } = Moved::new(OldAddress::Refuses, 3).await;
    let before = names.count(ROUTE);
    for _ in 0..10 {
        let sends: Vec<_> = (0..100)
            .map(|_| {
                let producer = producer.clone();
                tokio::spawn(async move { producer.send(message()).await })
            })
            .collect();
        for send in sends {
            let error = send.await.unwrap().unwrap_err();
            assert_eq!(error.certainty(), Certainty::NotSent);
            assert!(error.elapsed() <= 3 * SECOND);
        }
    }
    // There were a thousand sends in thirty seconds.
    assert!(names.count(ROUTE) - before <= 50, "{}", names.count(ROUTE) - before);
}

#[tokio::test(start_paused = true)]
async fn a_single_attempt_ends_with_a_refused_dial_unless_the_broker_has_moved() {
    for (names, longest) in [(OLD, Duration::ZERO), (Reply::Silence, 400 * MS)] {
        let Moved { routes, producer, .. } = Moved::new(OldAddress::Refuses, 3).await;
        routes.set(names);
        let mut options = SendOptions::default();
        options.attempts = NonZeroU32::new(1);
        let error = producer.send_with(message(), options).await.unwrap_err();
        assert_eq!((error.code_id(), error.attempts().len()), ("RMQ-T06", 1), "{error}");
        assert_eq!(error.elapsed(), longest, "{names:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_is_found_after_its_broker_has_moved() {
    for old in [OldAddress::Refuses, OldAddress::Silent] {
        let network = Network::default();
        let (_names, routes) = network.changing_name_server(OLD);
        let broker = network.always("a:1", answer(1, "went wrong"));
        let producer = network.producer().build().unwrap();
        let error = producer.send(message()).await.unwrap_err();
        assert_eq!(error.certainty(), Certainty::Unknown);
        sleep(SECOND).await;
        match old {
            OldAddress::Refuses => network.remove("a:1"),
            OldAddress::Silent => network.blackhole("a:1"),
        }
        broker.cut();
        let moved = network.always("moved:1", Reply::Record(None));
        routes.set(NEW);
        for unknown in [UnknownMessage::from(&error), UnknownMessage::new("orders", error.message_id())] {
            let found = producer.resolve_unknown(unknown, 5 * SECOND).await.unwrap();
            assert!(matches!(found, Resolution::Stored(_)), "{old:?}: {found:?}");
        }
        assert_eq!(moved.count(QUERY), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_for_a_message_follows_a_moved_broker_at_once() {
    let network = Network::default();
    let (_names, routes) = network.changing_name_server(OLD);
    let broker = network.always("a:1", answer(1, "went wrong"));
    let producer = network.producer().build().unwrap();
    let error = producer.send(message()).await.unwrap_err();
    network.remove("a:1");
    broker.cut();
    let moved = network.always("moved:1", Reply::Record(None));
    routes.set(NEW);
    // A regular lookup finds the new address.
    sleep(60 * SECOND).await;
    let began = Instant::now();
    producer.resolve_unknown(&error, 5 * SECOND).await.unwrap();
    assert_eq!((moved.count(QUERY), began.elapsed()), (1, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_send_without_a_deadline_waits_for_a_moved_broker() {
    let Moved { network, routes, producer, .. } = Moved::new(OldAddress::Silent, 3).await;
    let moved = network.always("moved:1", STORED);
    let mut options = SendOptions::default();
    options.deadline = Some(RequestDeadline::never());
    let sending = tokio::spawn(async move { producer.send_with(Message::new("orders", "x"), options).await });
    sleep(300 * SECOND).await;
    routes.set(NEW);
    assert!(sending.await.unwrap().unwrap().elapsed() < 310 * SECOND);
    assert_eq!(moved.count(SEND), 1);
}
