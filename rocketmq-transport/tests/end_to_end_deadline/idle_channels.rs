//! The eviction of an idle channel, and requests that race with it.

use std::{io, time::Duration};

use rocketmq_transport::{
    Opaque, Peer, TransportConfig, TransportErrorKind,
    test_support::{Dialing, settle},
};

use crate::support::*;

fn brokers(count: usize) -> impl Iterator<Item = Peer> {
    (0..count).map(|number| format!("broker-{number}.example:1").parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_channel_ends_after_its_connections_tombstones_waiters_and_backoff() {
    let (client, mut network) = setup_with(config(|config| config.data_limit.requests = 1), LARGE_PIPE);
    let peers = || client.transport.usage().peers.len();
    let mut peer = connected(&client, &mut network).await;
    let abandoned = client.call(within(9 * SECOND));
    let waiting = client.call(within(3_600 * SECOND).waiting());
    peer.expect().await;
    abandoned.dropped().await;
    let request = peer.expect().await;
    // The connection is idle, is retired, and then closes.
    elapse(110 * SECOND).await;
    peer.respond(&request).await;
    waiting.succeeds().await;
    peer.expect_end().await;
    drop(peer);
    settle().await;

    elapse(299 * SECOND).await;
    assert_eq!(peers(), 1);
    elapse(2 * SECOND).await;
    assert_eq!(peers(), 0);
    connected(&client, &mut network).await;
}

#[tokio::test(start_paused = true)]
async fn the_counters_of_a_forgotten_peer_stay_in_the_totals() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    peer.respond_to(Opaque(77)).await;
    settle().await;
    assert_eq!(client.usage().unsolicited, 1);
    drop(peer);
    settle().await;
    elapse(301 * SECOND).await;
    let usage = client.transport.usage();
    assert_eq!((usage.peers.len(), usage.forgotten.unsolicited), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_finds_an_ended_channel_continues_on_the_next_one() {
    let (client, mut network) = setup(LARGE_PIPE);
    // With so many channels in use, the end of a few does not update the snapshot that requests read.
    let mut busy = Vec::new();
    for peer in brokers(100) {
        busy.push((client.call(within(Duration::MAX).to(peer)), network.accept().await));
    }
    network.set_dialing(Dialing::Refuse(io::ErrorKind::ConnectionRefused));
    let idle = Vec::from_iter(brokers(103).skip(100));
    for peer in &idle {
        client.call(within(SECOND).to(peer.clone())).fails().await;
    }
    elapse(301 * SECOND).await;
    assert_eq!(client.transport.usage().peers.len(), 100);

    network.set_dialing(Dialing::Connect);
    for peer in &idle {
        let call = client.call(within(SECOND).to(peer.clone()));
        let mut peer = network.accept().await;
        let request = peer.expect().await;
        peer.respond(&request).await;
        call.succeeds().await;
    }
    assert_eq!(client.transport.usage().peers.len(), 103);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn requests_that_race_with_the_end_of_their_channel_continue_on_the_next_one() {
    let settings = config(|config: &mut TransportConfig| {
        config.max_peer_idle = Duration::from_nanos(1);
        config.connect_timeout = 60 * SECOND;
        config.min_backoff = Duration::ZERO;
        config.max_backoff = Duration::ZERO;
    });
    let (client, network) = setup_with(settings, LARGE_PIPE);
    network.set_dialing(Dialing::Refuse(io::ErrorKind::ConnectionRefused));
    let client = Client::real(client.transport.clone());
    let callers = Vec::from_iter((0..8).map(|_| {
        let client = client.clone();
        tokio::spawn(async move {
            for _ in 0..2_000 {
                let error = client.begin(within(60 * SECOND)).await.unwrap_err();
                // The cause is that of the dial, not the end of the channel.
                let (TransportErrorKind::ConnectFailed(cause)
                | TransportErrorKind::BackingOff { source: cause, .. }) = error.kind()
                else {
                    panic!("{error}")
                };
                assert_eq!(cause.kind(), io::ErrorKind::ConnectionRefused, "{error}");
            }
        })
    }));
    for caller in callers {
        caller.await.unwrap();
    }
}
