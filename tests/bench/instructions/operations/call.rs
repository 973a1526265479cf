//! Calls over a pipe in memory. The peer is in the same runtime.

use std::{ops::Range, time::Duration};

use bytes::{Buf, BytesMut};
use rocketmq_transport::{
    Code, HeaderEncoding, Opaque, Peer, RequestDeadline, Transport, TransportConfig,
    test_support::{Network, PipeEnd},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    runtime::Runtime,
};

use super::samples::{BODY, FIRST_OPAQUE, MAX_BODY, send, stored_frame};

/// One caller, which calls again after each response.
pub(super) fn one_in_flight(count: u64) {
    paused_runtime().block_on(async {
        let transport = connected_transport(LARGE_PIPE).await;
        calls(&transport, count, BODY).await;
    });
}

/// 256 callers, each of which calls again after its response.
pub(super) fn many_in_flight(count: u64) {
    in_flight_together(count, BODY, LARGE_PIPE);
}

/// The same with frames of about 4,000 bytes, over a pipe that holds many of them.
pub(super) fn large_frames(count: u64) {
    in_flight_together(count, MAX_BODY, 64 << 10);
}

/// The same over a pipe that holds a part of a frame.
pub(super) fn large_frames_over_a_small_pipe(count: u64) {
    in_flight_together(count, MAX_BODY, 1 << 10);
}

fn in_flight_together(count: u64, body: usize, pipe_bytes: usize) {
    assert!(count.is_multiple_of(CALLERS), "all callers make the same number of calls");
    paused_runtime().block_on(async {
        let transport = connected_transport(pipe_bytes).await;
        let callers = (0..CALLERS).map(|_| {
            let transport = transport.clone();
            tokio::spawn(async move { calls(&transport, count / CALLERS, body).await })
        });
        for caller in callers.collect::<Vec<_>>() {
            caller.await.expect("no call panics");
        }
    });
}

/// A runtime with one thread and a clock that advances only when all tasks wait, so that the instructions do
/// not depend on time or load.
pub(super) fn paused_runtime() -> Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime")
}

/// A transport with an open connection to the broker, which responds to every request.
async fn connected_transport(pipe_bytes: usize) -> Transport {
    let mut config = TransportConfig::default();
    config.first_opaque = FIRST_OPAQUE;
    let mut network = Network::new(pipe_bytes);
    let transport = Transport::builder(config).connector(network.connector()).build();
    let transport = transport.expect("settings in range");
    tokio::spawn(async move { respond(network.accept().await.into_stream()).await });
    calls(&transport, 1, BODY).await;
    transport
}

async fn calls(transport: &Transport, count: u64, body: usize) {
    let broker: Peer = "broker.example:10911".parse().expect("an address");
    for _ in 0..count {
        let deadline = RequestDeadline::after(Duration::from_secs(30));
        let completed = transport.call(&broker, send(body), deadline).await;
        assert_eq!(completed.expect("a response").response.code(), Code::SUCCESS);
    }
}

/// Responds to every request with the same bytes except the opaque, which costs almost nothing.
async fn respond(mut stream: PipeEnd) {
    let mut response = stored_frame(Opaque(FIRST_OPAQUE), HeaderEncoding::Json);
    let response_opaque = opaque_at(&response);
    let (mut requests, mut responses) = (BytesMut::new(), Vec::new());
    while stream.read_buf(&mut requests).await.is_ok_and(|read| read > 0) {
        while let Some(frame_len) = complete_frame_len(&requests) {
            let opaque = &requests[opaque_at(&requests[..frame_len])];
            response[response_opaque.clone()].copy_from_slice(opaque);
            responses.extend_from_slice(&response);
            requests.advance(frame_len);
        }
        requests.reserve(64 << 10);
        if stream.write_all(&responses).await.is_err() {
            return;
        }
        responses.clear();
    }
}

/// The length of the first frame, if it is complete.
fn complete_frame_len(buffer: &[u8]) -> Option<usize> {
    let announced = buffer.first_chunk().copied().map(u32::from_be_bytes)?;
    Some(4 + announced as usize).filter(|len| *len <= buffer.len())
}

/// The digits of the opaque. They have a fixed distance from the end of a JSON header without a remark.
fn opaque_at(frame: &[u8]) -> Range<usize> {
    let header_len = frame.get(4..).and_then(<[u8]>::first_chunk).copied().map(u32::from_be_bytes);
    let end = 8 + header_len.expect("a frame has a header") as usize - r#","version":479}"#.len();
    end - FIRST_OPAQUE.ilog10() as usize - 1..end
}

const CALLERS: u64 = 256;
/// Larger than everything in flight.
const LARGE_PIPE: usize = 1 << 20;
