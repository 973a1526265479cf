//! The memory of an idle connection, and that of a stored response.
//!
//! All tasks run on one thread, because allocations are counted per thread. Those of the peer are not
//! counted.

use std::{sync::Arc, time::Duration};

use allocation_counter::measure;
use bytes::Bytes;
use rocketmq_transport::{
    Code, Command, Peer, Request, Response, Transport, TransportConfig, TransportError,
};
use tokio::{runtime::Runtime, task::JoinSet, time::sleep};

use crate::responder::Responder;

#[test]
fn an_idle_connection_releases_the_memory_of_a_burst() {
    type Burst = fn(&BusyTransport);
    let bursts: [(&str, Burst); 4] = [
        ("a large response", |transport| drop(transport.call(MAX_RESPONSE))),
        ("a large response and then small ones", |transport| {
            drop(transport.call(MAX_RESPONSE));
            (0..2_000).for_each(|_| drop(transport.call(100)));
        }),
        ("many requests at once", |transport| transport.calls_at_once(3_000, 1_000)),
        ("many requests of which most were abandoned", |transport| {
            transport.calls_at_once(3_000, 4_000);
            transport.abandoned_calls(3_000);
            // The tombstones of abandoned requests expire.
            transport.elapse(Duration::from_secs(60));
        }),
    ];
    for (name, burst) in bursts {
        let mut transport = None;
        let kept = measure(|| {
            let transport = transport.insert(BusyTransport::new());
            burst(transport);
            transport.elapse(Duration::from_secs(1));
        });
        assert!(kept.bytes_current < IDLE, "{name}: {} bytes are kept", kept.bytes_current);
    }
}

#[test]
#[ignore = "long: tests/run has it"]
fn the_memory_of_a_hundred_thousand_pending_requests_is_released_a_minute_after_them() {
    let transport = BusyTransport::new();
    // The runtime keeps the capacity of its queue.
    transport
        .runtime
        .block_on(async { (0..100_000).map(|_| async {}).collect::<JoinSet<_>>().join_all().await });
    let kept = measure(|| {
        // They end without a response, so all are pending at the same time.
        transport.abandoned_calls(100_000);
        transport.elapse(Duration::from_secs(61));
    });
    assert!(kept.bytes_current < IDLE, "{} bytes are kept", kept.bytes_current);
}

#[test]
fn a_connection_that_is_never_quiet_releases_the_memory_of_a_burst_within_a_minute() {
    let mut transport = None;
    let kept = measure(|| {
        let transport = transport.insert(BusyTransport::new());
        transport.calls_at_once(3_000, 4_000);
        drop(transport.call(MAX_RESPONSE));
        for _ in 0..600 {
            drop(transport.call(100));
            transport.elapse(Duration::from_millis(100));
        }
    });
    assert!(kept.bytes_current < IDLE, "{} bytes are kept", kept.bytes_current);
}

#[test]
fn a_stored_response_uses_at_most_twice_its_length() {
    let orders: [(&str, &[usize]); 3] = [
        ("after large ones", &[MAX_RESPONSE, 5_000]),
        ("among others", &[60_000, 5_000, 60_000]),
        ("of all lengths", &[5_000, 9_000, 17_000, 33_000, 65_000, 70_000, 1_000_000]),
    ];
    for (name, lens) in orders {
        let (mut transport, mut responses, mut length) = (None, Vec::new(), 0);
        let kept = measure(|| {
            let transport = transport.insert(BusyTransport::new());
            for len in lens.iter().cycle().take(8 * lens.len()) {
                let response = transport.call(*len);
                if name == "of all lengths" || *len == 5_000 {
                    length += response.frame_len();
                    responses.push(response);
                }
            }
            transport.elapse(Duration::from_secs(1));
        });
        let most = IDLE + 2 * i64::try_from(length).expect("a small length");
        assert!(kept.bytes_current < most, "{name}: {} bytes for {length}", kept.bytes_current);
    }
}

/// A transport whose peer sends responses of the requested length.
struct BusyTransport {
    runtime: Runtime,
    transport: Transport,
}

impl BusyTransport {
    fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let mut config = TransportConfig::default();
        config.data_limit.requests = 100_000;
        config.peer_limit.requests = 100_000;
        config.client_limit.requests = 100_000;
        let builder = Transport::builder(config).connector(Arc::new(Responder(respond)));
        Self { runtime: runtime.expect("a runtime"), transport: builder.build().expect("settings in range") }
    }

    /// Returns a response of about `len` bytes.
    fn call(&self, len: usize) -> Command {
        self.runtime
            .block_on(call(self.transport.clone(), len, 0, Duration::from_secs(30)))
            .expect("a response")
    }

    fn elapse(&self, time: Duration) {
        self.runtime.block_on(async { sleep(time).await });
    }

    /// Makes calls at the same time, with bodies of `len` bytes.
    fn calls_at_once(&self, calls: usize, len: usize) {
        self.runtime.block_on(async {
            let begin = |_| tokio::spawn(call(self.transport.clone(), 100, len, Duration::from_secs(30)));
            for call in (0..calls).map(begin).collect::<Vec<_>>() {
                call.await.expect("no call panics").expect("a response");
            }
        });
    }

    /// Makes calls without a response.
    fn abandoned_calls(&self, calls: usize) {
        self.runtime.block_on(async {
            let begin = |_| tokio::spawn(call(self.transport.clone(), 0, 100, Duration::from_millis(10)));
            for call in (0..calls).map(begin).collect::<Vec<_>>() {
                call.await.expect("no call panics").expect_err("a failed call");
            }
        });
    }
}

/// Makes a call with a body of `body` bytes. The response has `len` bytes, and there is none if `len` is 0.
async fn call(
    transport: Transport,
    len: usize,
    body: usize,
    budget: Duration,
) -> Result<Command, TransportError> {
    static BODY: [u8; 4_096] = [b'.'; 4_096];
    let peer: Peer = "broker:10911".parse().expect("an address");
    let code = Code(i32::try_from(len).expect("a small length"));
    let request = Request { code, header: &(), body: Bytes::from_static(&BODY[..body]) };
    Ok(transport.call(&peer, request, budget).await?.response)
}

/// The code of a request is the length of its response.
fn respond(request: &Command) -> Option<Response> {
    let len = usize::try_from(request.code().0).expect("a length");
    let body = vec![b'.'; len.saturating_sub(HEAD)].into();
    (len > 0).then(|| Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body })
}

/// The memory that an idle connection and its transport may use.
const IDLE: i64 = 256 << 10;
/// The maximum length of a response.
const MAX_RESPONSE: usize = 16 << 20;
/// More than the header of a response needs.
const HEAD: usize = 128;
