//! Faults as seen by a client.

mod connections;
mod requests;
mod sockets;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::task::JoinHandle;

use super::*;
use crate::{
    codec::{
        Command, EncodeOptions, FrameLimits,
        command::{Code, Opaque, Request, Response},
    },
    core::failure::CloseCause,
    server::{Handler, ServerConfig},
    test_support::{PipeEnd, ScriptedPeer},
};

/// Responds with success, and counts the requests.
#[derive(Debug, Default)]
struct CountingHandler(AtomicUsize);

impl CountingHandler {
    fn handled(&self) -> usize {
        self.0.load(Relaxed)
    }
}

impl Handler for CountingHandler {
    async fn handle(&self, _: Command, _: SocketAddr) -> Option<Response> {
        self.0.fetch_add(1, Relaxed);
        Some(Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() })
    }
}

/// A client, and a server with faults, over a pipe.
struct FaultyServer {
    client: ScriptedPeer,
    handler: Arc<CountingHandler>,
    ended: JoinHandle<CloseCause>,
}

impl FaultyServer {
    fn new(script: &FaultScript) -> Self {
        Self::with_client_port(script, 1)
    }

    fn with_client_port(script: &FaultScript, port: u16) -> Self {
        let (near, far) = PipeEnd::pair(1 << 16);
        let handler = Arc::new(CountingHandler::default());
        let remote = SocketAddr::from(([192, 0, 2, 1], port));
        let config = ServerConfig::default();
        let served = serve(far, remote, Arc::clone(&handler), config, script.clone());
        Self { client: ScriptedPeer::at(remote.into(), near), handler, ended: tokio::spawn(served) }
    }

    /// Sends a request, and returns opaque and code of the next response.
    async fn call(&mut self, code: i32, opaque: i32) -> (i32, i32) {
        self.client.send_request(code, Opaque(opaque)).await;
        self.next_response().await
    }

    async fn next_response(&mut self) -> (i32, i32) {
        let response = self.client.expect().await;
        assert!(response.is_response());
        (response.opaque().0, response.code().0)
    }
}

fn request(opaque: i32) -> Vec<u8> {
    let request = Request { code: Code(310), header: &(), body: Bytes::from_static(b"body") };
    request.encode(Opaque(opaque), EncodeOptions::default(), &FrameLimits::default()).unwrap()
}

fn busy() -> RequestFault {
    RequestFault::Answer { code: Code(2), remark: "busy".into() }
}
