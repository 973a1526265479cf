//! Sends that wait in the client: behind the request of their queue, for a permit, or for the writer.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use rocketmq_client::{Client, Message, Producer, SendError, SendErrorKind, SendOptions, SendReceipt};
use rocketmq_transport::{Certainty, Limit, RequestDeadline, Stage};
use tokio::time::{Instant, sleep};

use super::{
    ordered_sends::{broker, requests},
    slow_cluster::{failures, open_loop},
};
use crate::support::{
    link::Link,
    network::{MS, Network, ONE_BROKER, ROUTE, Reply, SEND, STORED, TWO_BROKERS, answer, message},
    sweep,
    values::SECOND,
};

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn brokers_that_are_slow_for_a_while_pause_no_key() {
    for delays in [[1_000, 1_000], [600, 1], [1_400, 1]] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let slow = Instant::now() + SECOND..Instant::now() + 7 * SECOND;
        for (address, delay) in ["a:1", "b:1"].into_iter().zip(delays) {
            let slow = slow.clone();
            network.peer(address, move |_, _| {
                Reply::Stored(if slow.contains(&Instant::now()) { delay * MS } else { MS }, 0)
            });
        }
        let producer = network.producer().build().unwrap();
        for number in 0..800 {
            let keyed = message().with_sharding_key((number % 64).to_string()).unwrap();
            drop(producer.submit(keyed).await.unwrap_or_else(|error| panic!("{delays:?}: {error}")));
            sleep(10 * MS).await;
        }
        producer.flush().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_leaves_out_the_expired_messages_and_the_later_ones_of_their_keys() {
    let recovers = Instant::now() + 3_150 * MS;
    let (network, broker) = broker(move |_, number| match number {
        0 => Reply::Stored(1_400 * MS, 0),
        _ if Instant::now() < recovers => answer(2, "busy"),
        _ => STORED,
    });
    let producer = network.producer().build().unwrap();
    let mut pending = Vec::new();
    // The last three wait for the first one, and share the next request.
    for (pause, key, body) in [(0, "a", "1"), (100, "c", "2"), (1_200, "c", "3"), (0, "e", "4")] {
        sleep(pause * MS).await;
        let keyed = Message::new("orders", body).with_keys(["k"]).with_sharding_key(key).unwrap();
        pending.push(producer.submit(keyed).await.unwrap());
    }
    let results = join_all(pending).await;
    let certainties = Vec::from_iter(results.iter().map(|it| it.as_ref().err().map(SendError::certainty)));
    assert_eq!(certainties, [None, Some(Certainty::Refused), Some(Certainty::Refused), None]);
    let mut requests = requests(&broker);
    assert_eq!(results[3].as_ref().unwrap().attempts().len(), requests.len() - 1);
    requests.dedup();
    assert_eq!(requests, ["1", "2 3 4", "4"]);
}

/// Checks the results of sends that began in a lasting overload, of which `possible` could be confirmed.
#[track_caller]
fn assert_sheds_load(results: &[Result<SendReceipt, SendError>], possible: usize) {
    let failed = failures(results);
    let confirmed = results.len() - failed.len();
    assert!(confirmed * 100 >= possible * 95, "{confirmed} of {possible} are confirmed");
    let not_sent = failed.iter().filter(|error| error.certainty() == Certainty::NotSent).count();
    assert!(not_sent * 10 >= failed.len() * 9, "{not_sent} of {} failures are NotSent", failed.len());
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn permits_go_to_sends_that_can_still_be_confirmed() {
    // Each allows 80 sends a second. The second response takes more than half of the timeout.
    for (requests, delay) in sweep::cases([(16, 200 * MS), (160, 2 * SECOND)]) {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        network.brokers([Reply::Stored(delay, 0)]);
        let producer = network.producer().max_in_flight(Limit { requests, bytes: 1 << 20 }).build().unwrap();
        let results = open_loop(&producer, message(), 23 * 125, 8 * MS).await;
        assert_sheds_load(&results[10 * 125..20 * 125], 800);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_full_link_carries_the_large_bodies_that_can_still_be_confirmed() {
    for route in sweep::cases([TWO_BROKERS, ONE_BROKER]) {
        let network = Network::default();
        network.name_server(route);
        network.brokers([STORED]);
        let link = Link::new(network.clone(), Duration::ZERO).with_socket_buffer(64 << 10);
        link.set_upstream(2_000_000);
        let producer = network.producer().connector(Arc::new(link)).build().unwrap();
        let results =
            open_loop(&producer, Message::new("orders", vec![7; 500_000]), 23 * 6, SECOND / 6).await;
        assert_sheds_load(&results[10 * 6..20 * 6], 40);
    }
}

#[tokio::test(start_paused = true)]
async fn sends_that_have_given_way_during_a_pause_are_confirmed_after_it() {
    let (network, _broker) =
        broker(|_, number| Reply::Stored(if number < 2 { 2_400 * MS } else { 2 * MS }, 0));
    let producer = network.producer().max_in_flight(Limit { requests: 2, bytes: 1 << 20 }).build().unwrap();
    assert_eq!(failures(&open_loop(&producer, message(), 200, MS).await).len(), 0);
}

/// Sends a message right behind one of 1 MB, which has a much later deadline.
async fn send_behind_a_large_message(producer: &Producer) -> Result<SendReceipt, SendError> {
    let mut options = SendOptions::default();
    options.deadline = Some(RequestDeadline::after(10 * SECOND));
    let large = producer.send_with(Message::new("orders", vec![7; 1_000_000]), options);
    let small = async {
        sleep(10 * MS).await;
        producer.send(message()).await
    };
    tokio::join!(large, small).1
}

#[tokio::test(start_paused = true)]
async fn a_send_that_has_given_way_is_written_only_if_its_response_can_arrive_in_time() {
    // The send gives way after 0.3 s. The link is free after 0.4 s or after 1 s.
    for (bandwidth, failure, written) in [(2_500_000, None, 3), (1_000_000, Some(Certainty::NotSent), 2)] {
        let network = Network::default();
        let names = network.name_server(ONE_BROKER);
        let broker = network.always("a:1", Reply::Stored(2_400 * MS, 0));
        let link = Link::new(network.clone(), Duration::ZERO).with_socket_buffer(16 << 10);
        link.set_upstream(bandwidth);
        let producer = network.producer().connector(Arc::new(link)).build().unwrap();
        // This send measures the response time.
        producer.send(message()).await.unwrap();
        let result = send_behind_a_large_message(&producer).await;
        assert_eq!(result.as_ref().err().map(SendError::certainty), failure, "{result:?}");
        assert_eq!(broker.count(SEND), written);
        assert_eq!(names.count(ROUTE), 1, "giving way casts no doubt on the route");
    }
}

/// A producer with a shared client, whose link needs 5 s for 1 MB. Its route arrives after `lookup`.
/// The broker responds at once, so a queued send gives way after 2.4 s, which is four fifths of its timeout.
fn behind_a_slow_link(lookup: Duration) -> Producer {
    let network = Network::default();
    network.always("ns:1", Reply::Body(lookup, ONE_BROKER));
    network.always("a:1", STORED);
    let link = Link::new(network, Duration::ZERO).with_socket_buffer(16 << 10);
    link.set_upstream(200_000);
    let client = Client::builder().namesrv("ns:1").connector(Arc::new(link)).build().expect("valid settings");
    client.producer("group").build().expect("valid settings")
}

#[tokio::test(start_paused = true)]
async fn a_send_gives_way_at_the_same_age_however_long_its_route_took() {
    for lookup in [20 * MS, 500 * MS] {
        let error = send_behind_a_large_message(&behind_a_slow_link(lookup)).await.unwrap_err();
        let age = error.stage_clock().spent(Stage::Route).unwrap() + error.attempts()[0].elapsed();
        assert_eq!(age, 2_400 * MS, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_that_gives_way_after_a_shutdown_fails_with_its_own_error() {
    let producer = behind_a_slow_link(Duration::ZERO);
    let shutdown = async {
        sleep(SECOND).await;
        producer.shutdown(Duration::ZERO).await
    };
    let error = tokio::join!(send_behind_a_large_message(&producer), shutdown).0.unwrap_err();
    assert!(matches!(error.kind(), SendErrorKind::Transport(_)), "{error}");
    assert_eq!((error.certainty(), error.elapsed()), (Certainty::NotSent, 2_400 * MS), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_send_keeps_its_place_behind_a_stalled_write() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.stalled("a:1");
    let producer = network.producer().timeout(2 * SECOND).build().unwrap();
    let error = send_behind_a_large_message(&producer).await.unwrap_err();
    assert_eq!(error.certainty(), Certainty::NotSent, "{error}");
    assert_eq!((error.attempts().len(), error.attempts()[0].elapsed()), (1, 2 * SECOND), "{error}");
}
