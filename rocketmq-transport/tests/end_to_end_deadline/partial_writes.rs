//! A thousand callers with short deadlines, and a peer that reads small pieces. No frame stays incomplete.

use bytes::Bytes;
use fastrand::Rng;
use rocketmq_transport::{
    Command, FrameLimits, decode_frame,
    test_support::{ScriptedPeer, settle},
};
use tokio::task::{AbortHandle, JoinSet};

use crate::support::*;

/// A request whose frame can be checked: the field has its number and the length of the body, and the body is
/// filled with the low byte of the number.
fn self_consistent(number: u64, rng: &mut Rng) -> TestRequest {
    let largest = if number.is_multiple_of(50) { 64 << 10 } else { 2 << 10 };
    let body = vec![number as u8; rng.usize(..largest)];
    within(ms(rng.u64(1..=50))).field(format!("{number}/{}", body.len())).body(body)
}

fn assert_self_consistent(frame: &Command) {
    let field = frame.field(FIELD).unwrap();
    let (number, len) = field.split_once('/').unwrap();
    let (number, len): (u64, usize) = (number.parse().unwrap(), len.parse().unwrap());
    assert_eq!(frame.body().len(), len, "the body of another request than {number}");
    assert!(frame.body().iter().all(|byte| *byte == number as u8), "bytes of another request in {number}");
}

/// Reads chunks of 1 to 37 bytes until nothing arrives, and checks each frame. In between, it advances the
/// clock by a millisecond and drops some callers. Returns the number of frames and the length of an
/// incomplete one.
async fn read_in_chunks(
    peer: &mut ScriptedPeer,
    rng: &mut Rng,
    dropped: &mut Vec<AbortHandle>,
) -> (u64, usize) {
    let mut stream = bytes::BytesMut::new();
    let (mut frames, mut chunks) = (0, 0);
    loop {
        settle_if_empty(peer).await;
        let most = (peer.accepted() - peer.bytes_seen()).min(rng.u64(1..=37));
        if most == 0 {
            return (frames, stream.len());
        }
        stream.extend_from_slice(&peer.read_bytes(most as usize).await);
        while let Some(frame) = decode_frame(&mut stream, &FrameLimits::default()).unwrap() {
            assert_self_consistent(&frame);
            frames += 1;
        }
        chunks += 1;
        if chunks % 400 == 0 {
            tokio::time::advance(ms(1)).await;
            for call in dropped.drain(dropped.len().saturating_sub(10)..) {
                call.abort();
            }
        }
    }
}

async fn settle_if_empty(peer: &ScriptedPeer) {
    if peer.accepted() == peer.bytes_seen() {
        settle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn every_started_frame_of_a_thousand_short_requests_is_complete() {
    for (seed, pipe_bytes) in [(1, 64), (2, 1 << 10), (3, 16 << 10)] {
        let (client, mut network) = setup(pipe_bytes);
        let mut rng = Rng::with_seed(seed);
        let mut peer = connected(&client, &mut network).await;
        let mut calls = JoinSet::new();
        let mut dropped = Vec::new();
        for number in 0..1_000 {
            let call = calls.spawn(client.begin(self_consistent(number, &mut rng)));
            if rng.u64(..3) == 0 {
                dropped.push(call);
            }
        }
        let (frames, left) = read_in_chunks(&mut peer, &mut rng, &mut dropped).await;
        assert!(dropped.is_empty(), "callers were left to be dropped when all was over");
        while let Some(ended) = calls.join_next().await {
            assert!(!matches!(ended, Ok(Ok(_))), "no peer responds");
        }
        assert!(frames > 10, "{frames} frames");
        assert_eq!(left, 0, "a frame was begun and not finished");
        assert_eq!(network.dials(), 1);
        assert_only_tombstones(&client, client.usage().tombstones);

        // The connection still works.
        let next = client.call(within(SECOND).body(Bytes::from_static(b"next")));
        let request = peer.expect().await;
        assert_eq!(request.body(), b"next");
        peer.respond(&request).await;
        next.succeeds().await;
    }
}
