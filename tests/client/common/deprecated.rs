//! A program that uses the earlier names of public items.

#![expect(deprecated, reason = "they are the subject")]

use std::time::Duration;

use bytes::Bytes;
use rocketmq_client::{
    BrokerError, BrokerFailure, EmbeddedBroker, Message, MessagePlace, NameServerError, NameServerFailure,
    Producer, RouteError, StoredCopy,
};
use rocketmq_transport::{
    Acceptance, Code, Fold, Request, RequestDeadline, Storm, Transport, TransportConfig, Verdict,
    test_support::{self, Network, ScriptedSigner, Then, steady_clock},
};
use tokio::time::Instant;

const _: fn(&BrokerFailure) -> &BrokerError = BrokerFailure::error;
const _: fn(&NameServerFailure) -> &NameServerError = NameServerFailure::error;
const _: fn(&RouteError) -> &[NameServerFailure] = RouteError::failures;
const _: fn(&StoredCopy) -> &MessagePlace = StoredCopy::place;
const _: fn(&ScriptedSigner) -> usize = ScriptedSigner::asked;
const _: test_support::Completion = test_support::Verdict::Completed;

#[tokio::test]
async fn a_receipt_has_a_place() {
    steady_clock();
    let broker = EmbeddedBroker::start().await.unwrap();
    let producer = Producer::builder("g").namesrv(broker.namesrv().as_str()).build().unwrap();
    let receipt = producer.send(Message::new("t", "body")).await.unwrap();
    assert_eq!((receipt.place().broker(), receipt.place().queue_offset()), ("broker-0", 0));
}

#[test]
fn a_storm_is_folded() {
    let (storm, now) = (Storm::new(), Instant::now());
    let end = now + Storm::<(), ()>::WINDOW;
    let verdicts = [1, 2, 3, 4, 5].map(|sample| storm.note("key", sample, now));
    assert_eq!(verdicts[2..], [Verdict::Pass(3), Verdict::Opened(end), Verdict::Folded]);
    assert!(matches!(storm.folds(end).0[..], [Fold { count: 2, .. }]));
    assert!(storm.drain().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_cuts_its_connection_was_not_heard() {
    let mut network = Network::new(1_024);
    network.set_acceptance(Acceptance::Offered);
    let transport =
        Transport::builder(TransportConfig::default()).connector(network.connector()).build().unwrap();
    let name = "peer:1".parse().unwrap();
    let request = Request { code: Code(10), header: &(), body: Bytes::new() };
    let cut = async {
        let mut peer = network.accept().await;
        peer.accept_only(1_024, Then::Wait);
        peer.expect_code(10).await;
        peer.cut();
    };
    let (called, ()) =
        tokio::join!(transport.call(&name, request, RequestDeadline::after(Duration::from_secs(1))), cut);
    assert_eq!(called.unwrap_err().heard_since_written(), Some(false));
    assert_eq!(transport.usage().peers[0].peer_requests, 0);
}
