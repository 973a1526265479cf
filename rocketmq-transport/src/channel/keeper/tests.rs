//! Silence checks and the eviction of tombstones, with a peer that reads requests and sends few responses.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    sync::mpsc,
    time::sleep,
};

use crate::{
    codec::{
        Command, EncodeOptions, FrameLimits,
        command::{Code, Request, Response},
        decode_frame,
    },
    config::TransportConfig,
    connect::{Connecting, Connector, DialOptions},
    core::deadline::RequestDeadline,
    io::{
        peer::Peer,
        stream::{Stream, WriteReport},
    },
    transport::Transport,
};

/// Connects over in-memory pipes, and sends the peer's end of each to the test.
#[derive(Debug)]
struct PipeConnector {
    connections: AtomicUsize,
    peer_ends: mpsc::UnboundedSender<DuplexStream>,
}

impl Connector for PipeConnector {
    fn connect<'a>(&'a self, _: &'a Peer, _: DialOptions) -> Connecting<'a> {
        let (stream, peer_end) = duplex(64 << 10);
        self.connections.fetch_add(1, Relaxed);
        let _ = self.peer_ends.send(peer_end);
        Box::pin(async { Ok(Stream::new(stream, WriteReport::Exact)) })
    }
}

fn request() -> Request<'static> {
    Request { code: Code(34), header: &(), body: Bytes::new() }
}

async fn read_request(peer_end: &mut DuplexStream, input: &mut BytesMut) -> Command {
    loop {
        if let Some(command) = decode_frame(input, &FrameLimits::default()).unwrap() {
            return command;
        }
        assert_ne!(peer_end.read_buf(input).await.unwrap(), 0, "the connection is open");
    }
}

async fn respond(peer_end: &mut DuplexStream, request: &Command) {
    let response = Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() };
    let frame = response.encode(request.opaque(), EncodeOptions::default(), &FrameLimits::default()).unwrap();
    peer_end.write_all(&frame).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_retired_by_the_second_tombstone_if_the_first_was_answered() {
    let (peer_ends, mut connected) = mpsc::unbounded_channel();
    let connector = Arc::new(PipeConnector { connections: AtomicUsize::new(0), peer_ends });
    let transport =
        Transport::builder(TransportConfig::default()).connector(connector.clone()).build().unwrap();
    let peer: Peer = "broker:10911".parse().unwrap();
    let call_and_drop = |drop_after, timeout| {
        let transport = transport.clone();
        let peer = peer.clone();
        tokio::spawn(async move {
            let deadline = RequestDeadline::after(timeout);
            tokio::select! {
                _ = transport.call(&peer, request(), deadline) => panic!("no response was sent"),
                () = sleep(drop_after) => {}
            }
        })
    };
    let first = call_and_drop(MS * 500, MS * 2_000);
    let second = call_and_drop(MS * 600, MS * 5_000);
    let mut peer_end = connected.recv().await.unwrap();
    let mut input = BytesMut::new();
    let first_request = read_request(&mut peer_end, &mut input).await;
    read_request(&mut peer_end, &mut input).await;
    first.await.unwrap();
    second.await.unwrap();
    respond(&mut peer_end, &first_request).await;

    // The silence check of the first tombstone was due at 2 s. That of the second is due at 5 s, over 4 s
    // after the response.
    sleep(MS * 5_000).await;
    transport.call(&peer, request(), RequestDeadline::after(MS)).await.unwrap_err();
    assert_eq!(connector.connections.load(Relaxed), 2, "the silent connection was retired");
}

#[tokio::test(start_paused = true)]
async fn the_tombstone_of_a_call_without_a_deadline_is_evicted_after_the_late_window() {
    let (peer_ends, mut connected) = mpsc::unbounded_channel();
    let connector = Arc::new(PipeConnector { connections: AtomicUsize::new(0), peer_ends });
    let config = TransportConfig { max_idle: MS * 600_000, ..TransportConfig::default() };
    let transport = Transport::builder(config).connector(connector).build().unwrap();
    let peer: Peer = "broker:10911".parse().unwrap();
    tokio::select! {
        _ = transport.call(&peer, request(), RequestDeadline::never()) => panic!("no response was sent"),
        () = sleep(MS * 10) => {}
    }
    let _peer_end = connected.recv().await.unwrap();
    let tombstones = || transport.usage().peers[0].tombstones;
    sleep(MS * 59_000).await;
    assert_eq!(tombstones(), 1);
    sleep(MS * 2_000).await;
    assert_eq!(tombstones(), 0);
}

const MS: Duration = Duration::from_millis(1);
