//! Sends that wait for a `max_in_flight` permit.

use std::time::Duration;

use futures_util::future::{join, join_all};
use rocketmq_client::{BuildError, Message, SendErrorKind, SendOptions};
use rocketmq_transport::{Certainty, Limit, RequestDeadline, Stage};
use tokio::time::Instant;

use crate::support::network::{MS, Network, ONE_BROKER, Reply, SEND, message};

const SLOW: Reply = Reply::Stored(Duration::from_millis(100), 0);

#[tokio::test(start_paused = true)]
async fn only_so_many_sends_are_in_flight_and_the_others_wait_for_their_turn() {
    for (limit, bytes, at_once) in [
        (Limit { requests: 2, bytes: 1 << 20 }, 10, 2),
        (Limit { requests: 100, bytes: 1_000 }, 500, 2),
        // Each is larger than the limit.
        (Limit { requests: 100, bytes: 1_000 }, 5_000, 1),
    ] {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        let broker = network.always("a:1", SLOW);
        let producer = network.producer().max_in_flight(limit).build().unwrap();
        let start = Instant::now();
        let sends = (0..6).map(|_| producer.send(Message::new("orders", vec![b'x'; bytes])));
        assert!(join_all(sends).await.iter().all(Result::is_ok));
        let arrived: Vec<_> = broker.times(SEND).into_iter().map(|time| time - start).collect();
        let expected: Vec<_> = (0..6).map(|number| number / at_once * 100 * MS).collect();
        assert_eq!(arrived, expected, "{limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_whose_turn_does_not_come_in_time_was_not_sent() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", SLOW);
    let producer = network.producer().max_in_flight(Limit { requests: 1, bytes: 1_000 });
    let producer = producer.timeout(50 * MS).build().unwrap();
    let patient = || {
        let mut options = SendOptions::default();
        options.deadline = Some(RequestDeadline::after(Duration::from_secs(1)));
        producer.send_with(message(), options)
    };
    let (first, second) = join(patient(), producer.send(message())).await;
    first.unwrap();
    let error = second.unwrap_err();
    assert!(matches!(error.kind(), SendErrorKind::DeadlineExpired), "{error}");
    assert_eq!((error.stage(), error.certainty()), (Stage::Admission, Certainty::NotSent));
    assert_eq!((error.elapsed(), broker.count(SEND)), (50 * MS, 1));
    patient().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_finishes_the_sends_that_wait_for_their_turn() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", SLOW);
    let producer = network.producer().max_in_flight(Limit { requests: 1, bytes: 1_000 }).build().unwrap();
    let sends = [0; 3].map(|_| {
        let producer = producer.clone();
        tokio::spawn(async move { producer.send(message()).await })
    });
    tokio::task::yield_now().await;
    assert_eq!(producer.shutdown(Duration::from_secs(3)).await.unfinished, 0);
    for send in sends {
        send.await.unwrap().unwrap();
    }
    assert_eq!(broker.count(SEND), 3);
    let error = producer.send(message()).await.unwrap_err();
    assert!(matches!(error.kind(), SendErrorKind::Closed), "{error}");
}

#[tokio::test]
async fn a_limit_without_places_is_refused() {
    for limit in [Limit { requests: 0, bytes: 1 }, Limit { requests: 1, bytes: 0 }] {
        let error = Network::default().producer().max_in_flight(limit).build().unwrap_err();
        assert!(matches!(error, BuildError::Setting { setting: "max_in_flight", .. }), "{error}");
    }
}
