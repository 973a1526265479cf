//! The silence check: a connection without responses is retired after a second.

use rocketmq_transport::{
    Certainty, Command, Stage,
    test_support::{Network, ScriptedPeer, settle},
};

use crate::support::*;

/// Opens a connection. After five seconds, the deadline of a call expires 100 ms after its request, which is
/// returned.
async fn connected_with_a_missing_response(
    client: &Client,
    network: &mut Network,
) -> (ScriptedPeer, Command) {
    let mut peer = connected(client, network).await;
    elapse(5 * SECOND).await;
    let unanswered = client.call(within(ms(100)));
    let request = peer.expect().await;
    unanswered.fails().await;
    (peer, request)
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_retired_and_replaced_by_a_new_generation() {
    let (client, mut network) = setup(LARGE_PIPE);
    let call = client.call(within(3 * SECOND));
    let mut silent = network.accept().await;
    silent.expect().await;
    let error = call.fails().await;
    assert_ended(&error, Stage::AwaitingResponse, Certainty::Unknown);
    assert_eq!((error.elapsed(), error.last_heard()), (3 * SECOND, None));
    assert_eq!(error.stage_clock().spent(Stage::AwaitingResponse), Some(3 * SECOND));

    settle().await;
    let next = client.call(within(SECOND));
    let mut responsive = network.accept().await;
    let request = responsive.expect().await;
    responsive.respond(&request).await;
    assert!(next.succeeds().await.generation > error.generation().unwrap());
    silent.expect_nothing().await;
    assert_eq!(silent.frames_seen(), 1);
    assert_only_tombstones(&client, 1);
    // The silent connection closes after its tombstones have expired.
    elapse(60 * SECOND).await;
    silent.expect_end().await;
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn the_silence_check_waits_for_a_second_although_the_deadline_is_shorter() {
    let (client, mut network) = setup(LARGE_PIPE);
    let (mut peer, _) = connected_with_a_missing_response(&client, &mut network).await;
    elapse(ms(899)).await;
    let early = client.call(within(9 * SECOND));
    let request = peer.expect().await;
    assert_eq!(network.dials(), 1);

    elapse(ms(1)).await;
    let later = client.call(within(SECOND));
    let mut replacement = network.accept().await;
    let other = replacement.expect().await;
    replacement.respond(&other).await;
    later.succeeds().await;
    // The request in flight on the silent connection keeps its own deadline.
    peer.respond(&request).await;
    early.succeeds().await;
    assert_only_tombstones(&client, 1);
}

#[tokio::test(start_paused = true)]
async fn responses_later_than_a_short_deadline_do_not_retire_the_connection() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    for _ in 0..20 {
        let impatient = client.call(within(ms(100)));
        let request = peer.expect().await;
        impatient.fails().await;
        elapse(ms(200)).await;
        peer.respond(&request).await;
        elapse(SECOND).await;
    }
    exchange(&client, &mut peer).await;
    assert_eq!((network.dials(), client.usage().late), (1, 20));
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn any_response_within_the_last_second_keeps_the_connection() {
    let (client, mut network) = setup(LARGE_PIPE);
    let (mut peer, _) = connected_with_a_missing_response(&client, &mut network).await;
    elapse(ms(400)).await;
    exchange(&client, &mut peer).await;
    for _ in 0..4 {
        elapse(ms(500)).await;
    }
    exchange(&client, &mut peer).await;
    assert_eq!(network.dials(), 1);
    assert_only_tombstones(&client, 1);
}

#[tokio::test(start_paused = true)]
async fn a_stall_of_our_process_does_not_retire_a_connection_with_recent_responses() {
    let (client, mut network) = setup(LARGE_PIPE);
    let (mut peer, _) = connected_with_a_missing_response(&client, &mut network).await;
    elapse(ms(400)).await;
    exchange(&client, &mut peer).await;
    // None of our tasks runs at the time of the silence check, nor for a long time after it.
    elapse(50 * SECOND).await;
    exchange(&client, &mut peer).await;
    assert_eq!(network.dials(), 1);
    assert_only_tombstones(&client, 1);
}

#[tokio::test(start_paused = true)]
async fn a_response_in_the_socket_keeps_the_connection_after_a_stall_of_our_process() {
    let (client, mut network) = setup(LARGE_PIPE);
    let (mut peer, request) = connected_with_a_missing_response(&client, &mut network).await;
    peer.respond(&request).await;
    // Reader and keeper run at the same time, which is late.
    tokio::time::advance(5 * SECOND).await;
    settle().await;
    exchange(&client, &mut peer).await;
    assert_eq!((network.dials(), client.usage().late), (1, 1));
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn the_silence_check_of_a_long_poll_starts_after_its_suspension() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    let poll = client.call(within(5 * SECOND).suspend(15 * SECOND));
    peer.expect().await;
    poll.fails().await;
    elapse(ms(10_999)).await;
    let early = client.call(within(60 * SECOND));
    peer.expect().await;
    elapse(ms(1)).await;
    let later = client.call(within(SECOND));
    let _replacement = network.accept().await;
    early.dropped().await;
    later.dropped().await;
    assert_eq!(network.dials(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_retired_although_its_tombstones_are_evicted() {
    let (client, mut network) = setup_with(config(|config| config.max_tombstones = 2), LARGE_PIPE);
    let _silent = connected(&client, &mut network).await;
    elapse(5 * SECOND).await;
    // Each request is due for a silence check a second after its write, but its tombstone is evicted before.
    for _ in 0..99 {
        client.call(within(ms(10))).fails().await;
    }
    assert_eq!(network.dials(), 1);
    elapse(ms(10)).await;
    connected(&client, &mut network).await;
    assert_eq!(network.dials(), 2);
}
