//! Replies to a requester that is not connected to the broker.

use std::time::Duration;

use rocketmq_client::{Producer, ReceivedMessage};
use tokio::time::Instant;

use crate::support::{
    network::{COMMITTED, MS, Network, ONE_BROKER, PULL, ROUTE, Reply, STORED, Scripted, answer},
    records::{Popped, Pulled, record},
    scripted_pulls::{builder, pull, receive},
    values::{HOUR, number},
};

const REPLY: i32 = 325;
/// A time to live in milliseconds that has not ended, however old the record is.
const LONG: u64 = u64::MAX / 2;

/// Receives a request that lives for `ttl` ms. Its requester connects `absence` after that.
async fn request(ttl: u64, absence: Duration) -> (ReceivedMessage, Producer, [Scripted; 2]) {
    refused_request(ttl, absence, answer(1, "push reply message fail, channel of <a> not found.")).await
}

/// The same, but replies get this `refusal` meanwhile.
async fn refused_request(
    ttl: u64,
    absence: Duration,
    refusal: Reply,
) -> (ReceivedMessage, Producer, [Scripted; 2]) {
    let properties =
        [("REPLY_TO_CLIENT", "a"), ("CORRELATION_ID", "1"), ("CLUSTER", "east"), ("TTL", &*ttl.to_string())]
            .map(|(name, value)| format!("{name}\u{1}{value}\u{2}"));
    let pulled = Pulled { queue: 0, messages: Popped::singles(0, 1), next: 1, range: (0, 1), suggested: 0 };
    let stored = Reply::PulledRecords(pulled, record(0, 0, b"apples", &properties.concat()).leak());
    let (network, connects_at) = (Network::default(), Instant::now() + absence);
    let name_server = network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", move |request, _| match request.code().0 {
        COMMITTED => Reply::Offset(Duration::ZERO, 0),
        PULL if number(request, "queueOffset") == 0 => stored,
        PULL => pull(request, 0, 1),
        REPLY if Instant::now() < connects_at => refusal,
        _ => STORED,
    });
    let client = network.client();
    let request = receive(&builder(&client).build().expect("valid settings")).await.message().clone();
    (request, client.producer("prices").build().expect("valid settings"), [name_server, broker])
}

#[tokio::test(start_paused = true)]
async fn a_reply_to_a_requester_that_has_gone_waits_for_no_route() {
    for (ttl, requests, longest) in [(3_000, 1, Duration::ZERO), (LONG, 3, 305 * MS)] {
        let (request, producer, [name_server, broker]) = request(ttl, HOUR).await;
        let lookups = name_server.count(ROUTE);
        let error = producer.reply(&request, "12 cents").await.unwrap_err();
        assert!(error.elapsed() <= longest && !error.is_permanent(), "{error}");
        assert_eq!((broker.count(REPLY), name_server.count(ROUTE) - lookups), (requests, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_requester_that_reconnects_gets_its_reply() {
    let (request, producer, _) = request(LONG, 140 * MS).await;
    assert!(producer.reply(&request, "12 cents").await.unwrap().attempts().len() > 1);
}

/// The clock of this host may be ahead.
#[tokio::test(start_paused = true)]
async fn a_request_that_seems_expired_is_still_answered_through_a_busy_broker() {
    let (request, producer, _) =
        refused_request(1, 500 * MS, answer(2, "[TIMEOUT_CLEAN_QUEUE]broker busy")).await;
    producer.reply(&request, "12 cents").await.unwrap();
}
