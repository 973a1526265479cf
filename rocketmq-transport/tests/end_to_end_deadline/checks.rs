//! Checks of connections that a load balancer may have forgotten, or that it accepts without a server.

use std::time::Duration;

use bytes::Bytes;
use rocketmq_transport::{
    Certainty, Code, EncodeOptions, FrameLimits, Request, RequestDeadline, Response, test_support::settle,
};
use tokio::task::JoinHandle;

use crate::support::*;

const PROBE: i32 = 34;
const MAX_SILENCE: Duration = Duration::from_secs(45);

/// Checks the connection to the broker within 100 ms.
fn check(client: &Client) -> JoinHandle<()> {
    let transport = client.transport.clone();
    tokio::spawn(async move {
        let probe = Request { code: Code(PROBE), header: &(), body: Bytes::new() };
        let deadline = RequestDeadline::after(ms(100));
        transport.check_connection(&broker(), probe, MAX_SILENCE, deadline).await;
    })
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_probed_only_after_a_long_silence_and_stays_if_the_peer_responds() {
    let (client, mut network) = setup(LARGE_PIPE);
    check(&client).await.unwrap();
    assert!(!client.transport.needs_check(&broker(), Duration::ZERO));
    let mut peer = connected(&client, &mut network).await;
    elapse(MAX_SILENCE).await;
    check(&client).await.unwrap();
    peer.expect_nothing().await;

    elapse(ms(1)).await;
    let checks = Vec::from_iter((0..100).map(|_| check(&client)));
    let probe = peer.expect_code(PROBE).await;
    peer.respond(&probe).await;
    for check in checks {
        check.await.unwrap();
    }
    peer.expect_nothing().await;
    assert!(!client.transport.needs_check(&broker(), Duration::ZERO));
    exchange(&client, &mut peer).await;
    assert_eq!(network.dials(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_silence_of_each_of_many_connections_is_known() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peers = Vec::new();
    for number in 0..100 {
        let call = client.call(within(SECOND).to(format!("broker-{number}.example:1").parse().unwrap()));
        let mut peer = network.accept().await;
        let request = peer.expect().await;
        peer.respond(&request).await;
        call.succeeds().await;
        peers.push(peer);
    }
    elapse(10 * SECOND).await;
    for peer in &peers {
        let needs_check = [9 * SECOND, 11 * SECOND].map(|max| client.transport.needs_check(peer.name(), max));
        assert_eq!(needs_check, [true, false], "{}", peer.name());
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_a_load_balancer_has_forgotten_carries_no_request_after_its_check() {
    let (client, mut network) = setup(LARGE_PIPE);
    assert_eq!(client.transport.generation(&broker()), None);
    let mut forgotten = connected(&client, &mut network).await;
    let first = client.transport.generation(&broker()).expect("there is a connection");
    elapse(MAX_SILENCE + ms(1)).await;
    let checks = Vec::from_iter((0..100).map(|_| check(&client)));
    for check in checks {
        check.await.unwrap();
    }
    let call = client.call(within(SECOND));
    let mut peer = network.accept().await;
    let request = peer.expect().await;
    peer.respond(&request).await;
    assert_eq!(call.succeeds().await.clock.elapsed(), Duration::ZERO);
    assert!(client.transport.generation(&broker()).is_some_and(|generation| generation != first));
    forgotten.expect_code(PROBE).await;
    forgotten.expect_nothing().await;
}

#[tokio::test(start_paused = true)]
async fn the_connection_after_one_that_was_closed_at_once_is_checked_before_it_is_used() {
    let (client, mut network) = setup(LARGE_PIPE);
    drop(connected(&client, &mut network).await);
    settle().await;
    assert!(!client.transport.needs_check(&broker(), MAX_SILENCE));
    let call = client.call(within(SECOND));
    let mut closing = network.accept().await;
    closing.expect().await;
    drop(closing);
    assert_eq!(call.fails().await.certainty(), Certainty::Unknown);
    assert!(client.transport.needs_check(&broker(), MAX_SILENCE));
    elapse(SECOND).await;
    let checks = Vec::from_iter((0..100).map(|_| check(&client)));
    let mut peer = network.accept().await;
    let probe = peer.expect_code(PROBE).await;
    peer.respond(&probe).await;
    for check in checks {
        check.await.unwrap();
    }
    assert!(!client.transport.needs_check(&broker(), MAX_SILENCE));
    exchange(&client, &mut peer).await;
    assert_eq!(network.dials(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_response_that_a_broker_passes_on_from_a_consumer_does_not_change_its_version() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    for (code, named, expected) in [(PROBE, 401, 401), (307, 479, 401), (309, 479, 401), (PROBE, 407, 407)] {
        let call = client.call(within(ms(100)).code(code));
        let opaque = peer.expect_code(code).await.opaque();
        let response =
            Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() };
        let options = EncodeOptions { version: named, ..EncodeOptions::default() };
        peer.send_raw(&response.encode(opaque, options, &FrameLimits::default()).unwrap()).await;
        call.succeeds().await;
        let probe = Request { code: Code(PROBE), header: &(), body: Bytes::new() };
        assert_eq!(
            client.transport.peer_version(&broker(), probe, ms(100)).await.unwrap(),
            expected,
            "{code}"
        );
    }
}
