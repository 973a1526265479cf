//! The allocations of a call, and the size of its future.
//!
//! The peer is in memory, and its allocations are not counted. Those of the transport's tasks are.

use std::{sync::Arc, time::Duration};

use allocation_counter::measure;
use bytes::Bytes;
use rocketmq_transport::{
    Code, Command, Fields, Header, HeaderEncoding, Peer, Request, RequestDeadline, Response, Transport,
    TransportConfig,
};
use tokio::runtime::Runtime;

use crate::responder::Responder;

#[test]
fn a_call_on_an_open_connection_allocates_little_more_than_its_record() {
    for encoding in [HeaderEncoding::Json, HeaderEncoding::Binary] {
        let transport = BusyTransport::new(encoding);
        transport.calls_in_turn(WARM_UP);
        let allocations = measure(|| transport.calls_in_turn(CALLS)).count_total;
        assert!(allocations <= CALLS + CALLS / 4, "{encoding:?}: {allocations} allocations in {CALLS} calls");
    }
}

#[test]
fn pipelined_calls_allocate_no_more_than_calls_in_turn() {
    let transport = BusyTransport::new(HeaderEncoding::Binary);
    transport.pipelined_calls(WARM_UP);
    let allocations = measure(|| transport.pipelined_calls(CALLS)).count_total;
    let (tasks, lists) = (CALLS, 1);
    assert!(
        allocations <= 4 * CALLS + tasks + lists,
        "{allocations} allocations in {CALLS} calls, each in a task of its own"
    );
}

#[test]
fn a_oneway_request_on_an_open_connection_allocates_at_most_three_times() {
    let transport = BusyTransport::new(HeaderEncoding::Binary);
    transport.oneway_requests(WARM_UP);
    let allocations = measure(|| transport.oneway_requests(CALLS)).count_total;
    assert!(allocations <= 3 * CALLS, "{allocations} allocations in {CALLS} one-way requests");
}

#[test]
fn the_future_of_a_call_is_small() {
    let transport = BusyTransport::new(HeaderEncoding::Json);
    let peer = peer();
    let _inside = transport.runtime.enter();
    let size = size_of_val(&transport.transport.call(&peer, request(), deadline()));
    assert!(size <= MAX_FUTURE, "{size} bytes");
    let size = size_of_val(&transport.transport.oneway(&peer, request(), deadline()));
    assert!(size <= MAX_FUTURE, "{size} bytes");
}

/// A transport whose peer responds at once.
struct BusyTransport {
    runtime: Runtime,
    transport: Transport,
}

impl BusyTransport {
    fn new(encoding: HeaderEncoding) -> Self {
        let mut config = TransportConfig::default();
        config.header_encoding = encoding;
        let transport = Transport::builder(config).connector(Arc::new(Responder(respond))).build();
        let transport = transport.expect("settings in range");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime");
        Self { runtime, transport }
    }

    fn calls_in_turn(&self, calls: u64) {
        self.runtime.block_on(async {
            let peer = peer();
            for _ in 0..calls {
                let completed = self.transport.call(&peer, request(), deadline()).await;
                assert_eq!(completed.expect("a response").response.code(), Code::SUCCESS);
            }
        });
    }

    fn pipelined_calls(&self, calls: u64) {
        self.runtime.block_on(async {
            let peer = peer();
            let mut tasks = Vec::with_capacity(usize::try_from(calls).expect("a small number"));
            for _ in 0..calls {
                let (transport, peer) = (self.transport.clone(), peer.clone());
                tasks.push(tokio::spawn(async move {
                    transport.call(&peer, request(), deadline()).await.expect("a response");
                }));
            }
            for task in tasks {
                task.await.expect("no call panics");
            }
        });
    }

    fn oneway_requests(&self, requests: u64) {
        self.runtime.block_on(async {
            let peer = peer();
            for _ in 0..requests {
                self.transport.oneway(&peer, request(), deadline()).await.expect("a written request");
            }
        });
    }
}

fn respond(request: &Command) -> Option<Response> {
    let response =
        Response { code: Code::SUCCESS, remark: None, header: Box::new(Offset), body: Bytes::new() };
    (!request.is_oneway()).then_some(response)
}

struct Offset;

impl Header for Offset {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", "orders");
        fields.int("queueId", 3);
        fields.int("offset", 1_700_000_000);
    }
}

fn request() -> Request<'static> {
    Request { code: Code(310), header: &Offset, body: Bytes::from_static(&[b'.'; 1_024]) }
}

fn peer() -> Peer {
    "broker:10911".parse().expect("an address")
}

fn deadline() -> RequestDeadline {
    RequestDeadline::after(Duration::from_secs(30))
}

/// In bytes. With the feature `metrics`, a call also has its metrics.
const MAX_FUTURE: usize = if cfg!(feature = "metrics") { 144 } else { 128 };
/// The calls that fill all pools, and those that are measured.
const WARM_UP: u64 = 256;
const CALLS: u64 = 256;
