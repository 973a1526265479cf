//! The memory of ten thousand peers that are called once.

use std::{io, sync::Arc, time::Duration};

use allocation_counter::{AllocationInfo, measure};
use bytes::Bytes;
use rocketmq_transport::{
    Code, Command, Connecting, Connector, DialOptions, Peer, Request, Response, Transport, TransportConfig,
};
use tokio::runtime::{Builder, Runtime};

use crate::responder::Responder;

/// Refuses every dial.
#[derive(Debug)]
struct Refusing;

impl Connector for Refusing {
    fn connect<'a>(&'a self, _: &'a Peer, _: DialOptions) -> Connecting<'a> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

/// Measures calls to a thousand new peers, whose numbers start at `first`.
fn call_a_thousand(runtime: &Runtime, transport: &Transport, first: u32) -> AllocationInfo {
    measure(|| {
        runtime.block_on(async {
            for number in first..first + 1_000 {
                let peer: Peer = format!("broker-{number}:10911").parse().expect("an address");
                let request = Request { code: Code(34), header: &(), body: Bytes::new() };
                // Its outcome is that of the connector.
                let _ = transport.call(&peer, request, Duration::from_secs(3)).await;
            }
        });
    })
}

#[test]
#[ignore = "long: tests/run has it"]
fn ten_thousand_peers_use_the_same_memory_each_and_none_after_they_are_idle() {
    let connectors: [(Arc<dyn Connector>, usize); 2] =
        [(Arc::new(Refusing), 0), (Arc::new(Responder(succeed)), 10_000)];
    for (connector, connections) in connectors {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime");
        let transport = Transport::builder(TransportConfig::default()).connector(connector).build();
        let transport = transport.expect("settings in range");
        // Allocates what the transport and the runtime keep.
        call_a_thousand(&runtime, &transport, 0);
        elapse(&runtime, 600);

        let everything = measure(|| {
            let call = |thousand: u32| call_a_thousand(&runtime, &transport, 1_000 * thousand);
            let costs = Vec::from_iter((1..=10).map(call));
            let peers = transport.usage().peers;
            assert_eq!(peers.len(), 10_000);
            assert_eq!(peers.iter().map(|peer| peer.connections).sum::<usize>(), connections);
            let (first, last) = (&costs[0], &costs[9]);
            assert!(last.bytes_total <= first.bytes_total * 5 / 4, "{first:?} became {last:?}");

            // Idle connections end after 100 s.
            let until_unused = if connections == 0 { 0 } else { 100 };
            elapse(&runtime, until_unused + 299);
            assert_eq!(transport.usage().peers.len(), 10_000, "not yet");
            elapse(&runtime, 4);
            assert!(transport.usage().peers.is_empty() && transport.usage().is_idle());
        });
        // The runtime keeps the capacity of its queue, which had all these tasks at once: up to three per
        // connection.
        let kept = everything.bytes_current;
        assert!(kept <= 10_000 * 32, "{kept} bytes are left of {connections} connections");
        assert_eq!(runtime.metrics().num_alive_tasks(), 0);
    }
}

fn succeed(_: &Command) -> Option<Response> {
    Some(Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() })
}

fn elapse(runtime: &Runtime, seconds: u64) {
    runtime.block_on(async { tokio::time::sleep(Duration::from_secs(seconds)).await });
}
