//! Requests that the peer sends: they are handled within limits, and delay nothing else on their connection.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{
    Class, Code, Command, EncodeOptions, FrameLimits, Handling, Opaque, Peer, PeerRequestHandler, Request,
    Response, Transport, TransportConfig,
    test_support::{Network, ScriptedPeer, settle},
};
use tokio::time::sleep;

use crate::support::*;

/// Handles each request as its code says, and counts those that are being handled.
#[derive(Debug, Default)]
struct Handler {
    now: AtomicUsize,
    most: AtomicUsize,
    started: AtomicUsize,
}

const RESPOND: i32 = 1;
const SLEEP_A_MINUTE: i32 = 2;
const NEVER_END: i32 = 3;
const PANIC: i32 = 4;
const WRITE_TOO_MUCH: i32 = 5;

/// Counts a request as being handled until it is dropped.
struct Handled<'a>(&'a Handler);

impl Drop for Handled<'_> {
    fn drop(&mut self) {
        self.0.now.fetch_sub(1, Relaxed);
    }
}

impl PeerRequestHandler for Handler {
    fn handle<'a>(&'a self, peer: &'a Peer, request: Command) -> Handling<'a> {
        Box::pin(async move {
            assert_eq!(*peer, broker());
            self.started.fetch_add(1, Relaxed);
            self.most.fetch_max(self.now.fetch_add(1, Relaxed) + 1, Relaxed);
            let _handled = Handled(self);
            match request.code().0 {
                SLEEP_A_MINUTE => sleep(Duration::from_secs(60)).await,
                NEVER_END => pending().await,
                PANIC => panic!("the handler panics"),
                WRITE_TOO_MUCH => return Some(response(17 << 20)),
                _ => {}
            }
            Some(response(request.body().len()))
        })
    }
}

fn response(body: usize) -> Response {
    Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: vec![7; body].into() }
}

fn setup_handled(config: TransportConfig, pipe_bytes: usize) -> (Client, Network, Arc<Handler>) {
    let (network, handler) = (Network::new(pipe_bytes), Arc::new(Handler::default()));
    let builder = Transport::builder(config).connector(network.connector());
    let transport = builder.peer_requests(handler.clone()).build().unwrap();
    (Client::paused(transport), network, handler)
}

/// Sends `count` one-way requests at once.
async fn notify(peer: &mut ScriptedPeer, code: i32, count: i32) {
    let request = Request { code: Code(code), header: &(), body: Bytes::new() };
    let frame = |opaque| {
        request.encode_oneway(Opaque(opaque), EncodeOptions::default(), &FrameLimits::default()).unwrap()
    };
    peer.send_raw(&(0..count).flat_map(frame).collect::<Vec<_>>()).await;
}

#[track_caller]
fn assert_response(response: &Command, code: Code, opaque: i32) {
    assert_eq!((response.is_response(), response.code(), response.opaque()), (true, code, Opaque(opaque)));
}

#[tokio::test(start_paused = true)]
async fn without_a_handler_a_request_of_the_peer_is_refused_and_a_one_way_request_is_not_answered() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    notify(&mut peer, 40, 3).await;
    peer.send_request(307, Opaque(5)).await;
    let refusal = peer.expect().await;
    assert_response(&refusal, Code::REQUEST_CODE_NOT_SUPPORTED, 5);
    assert_eq!(refusal.remark().as_deref(), Some("request code 307 is not supported"));
    peer.expect_nothing().await;
    assert_eq!(client.usage().dropped_peer_requests, 4);
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_takes_a_minute_delays_no_other_request_of_its_connection() {
    let settings = config(|config| config.peer_request_timeout = 61 * SECOND);
    let (client, mut network, handler) = setup_handled(settings, LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    peer.send_request(SLEEP_A_MINUTE, Opaque(-7)).await;
    settle().await;
    let began = tokio::time::Instant::now();
    for _ in 0..100 {
        let calls = Vec::from_iter((0..100).map(|number| match number % 10 {
            0 => client.call(within(SECOND).code(34).class(Class::Control)),
            _ => client.call(within(SECOND)),
        }));
        let oneway = client.oneway(within(SECOND));
        for _ in 0..=100 {
            let request = peer.expect().await;
            if !request.is_oneway() {
                peer.respond(&request).await;
            }
        }
        oneway.succeeds().await;
        for call in calls {
            call.succeeds().await;
        }
    }
    assert_eq!((began.elapsed(), handler.now.load(Relaxed)), (Duration::ZERO, 1));
    let response = peer.expect().await;
    assert_response(&response, Code::SUCCESS, -7);
    assert_eq!((began.elapsed(), client.usage().dropped_peer_requests), (60 * SECOND, 0));
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn a_peer_over_the_limit_in_requests_or_bytes_gets_busy_at_once() {
    for (requests, bytes) in [(3, 1 << 20), (1_000, 3_200)] {
        let settings = config(|config| {
            (config.peer_request_limit.requests, config.peer_request_limit.bytes) = (requests, bytes);
        });
        let (client, mut network, handler) = setup_handled(settings, LARGE_PIPE);
        let mut peer = connected(&client, &mut network).await;
        let admitted = i32::try_from(if requests == 3 { 3 } else { bytes / 640 }).unwrap();
        for opaque in 0..admitted {
            peer.send_request(NEVER_END, Opaque(opaque)).await;
        }
        peer.expect_nothing().await;
        peer.send_request(RESPOND, Opaque(99)).await;
        assert_response(&peer.expect().await, Code::SYSTEM_BUSY, 99);
        assert_eq!(handler.started.load(Relaxed), usize::try_from(admitted).unwrap());
        assert_eq!(client.usage().dropped_peer_requests, 1);

        // At the time limit their places are free again.
        for _ in 0..admitted {
            assert_eq!(peer.expect().await.code(), Code::SYSTEM_ERROR);
        }
        peer.send_request(RESPOND, Opaque(100)).await;
        assert_response(&peer.expect().await, Code::SUCCESS, 100);
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_notices_is_handled_within_the_limit_and_delays_no_call() {
    let settings = config(|config| config.peer_request_limit.requests = 256);
    let (client, mut network, handler) = setup_handled(settings, 2 << 20);
    let mut peer = connected(&client, &mut network).await;
    notify(&mut peer, RESPOND, 10_000).await;
    let call = client.call(within(SECOND));
    let request = peer.expect().await;
    peer.respond(&request).await;
    let completed = call.succeeds().await;
    assert_eq!(completed.clock.elapsed(), Duration::ZERO);
    let (most, started) = (handler.most.load(Relaxed), handler.started.load(Relaxed) as u64);
    assert!(most <= 256 && started >= 256, "{most} at once, {started} in all");
    assert_eq!(started + client.usage().dropped_peer_requests, 10_000);
    peer.expect_nothing().await;
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_panics_or_writes_too_much_fails_its_request_alone() {
    let (client, mut network, _) = setup_handled(TransportConfig::default(), LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    for code in [PANIC, WRITE_TOO_MUCH] {
        peer.send_request(code, Opaque(code)).await;
        assert_response(&peer.expect().await, Code::SYSTEM_ERROR, code);
    }
    exchange(&client, &mut peer).await;
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn responses_that_the_peer_does_not_read_are_limited() {
    let settings = config(|config| config.peer_request_limit.requests = 10);
    let (client, mut network) = setup_with(settings, LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    peer.accept_only(0, rocketmq_transport::test_support::AtLimit::Wait);
    for opaque in 0..1_000 {
        peer.send_request(307, Opaque(opaque)).await;
    }
    settle().await;
    assert_eq!((client.usage().queued, client.usage().dropped_peer_requests), (10, 1_000));
    peer.accept_all();
    for opaque in 0..10 {
        assert_response(&peer.expect().await, Code::REQUEST_CODE_NOT_SUPPORTED, opaque);
    }
    peer.expect_nothing().await;
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_connection_ends_its_handlers() {
    let (client, mut network, handler) = setup_handled(TransportConfig::default(), LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    peer.send_request(NEVER_END, Opaque(1)).await;
    settle().await;
    assert_eq!(handler.now.load(Relaxed), 1);
    drop(peer);
    settle().await;
    assert_eq!(handler.now.load(Relaxed), 0);

    let mut peer = connected(&client, &mut network).await;
    peer.send_request(NEVER_END, Opaque(1)).await;
    settle().await;
    client.transport.close(SECOND).await;
    assert_eq!(handler.now.load(Relaxed), 0);
}
