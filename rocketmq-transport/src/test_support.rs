//! An in-memory network with scripted peers, for testing this crate and code built on it.
//!
//! Requires the `test-support` feature.
//!
//! A [`Network`] provides a transport's connector. Each connection that the transport opens has a
//! [`ScriptedPeer`] at the other end, which a test controls step by step. The pipe between them can be made
//! to accept an exact number of bytes, so that a request can be held in each [`Stage`](crate::Stage). Paused
//! time is supported.
//!
//! The `expect` methods panic if something else happens, or if nothing happens for ten minutes of the test's
//! clock.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//! use bytes::Bytes;
//! use rocketmq_transport::{
//!     Certainty, Code, Request, RequestDeadline, Stage, Transport, TransportConfig, test_support::Network,
//! };
//!
//! # tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?.block_on(async {
//! let mut network = Network::new(64);
//! let transport = Transport::builder(TransportConfig::default()).connector(network.connector()).build()?;
//! let peer = "broker.example:10911".parse()?;
//! let heartbeat = Request { code: Code(34), header: &(), body: Bytes::new() };
//! let deadline = RequestDeadline::after(Duration::from_secs(1));
//!
//! let (ended, mut broker) = tokio::join!(transport.call(&peer, heartbeat, deadline), async {
//!     let mut broker = network.accept().await;
//!     broker.expect_code(34).await;
//!     // No response.
//!     broker
//! });
//! let error = ended.expect_err("there was no response");
//! assert_eq!((error.stage(), error.certainty()), (Stage::AwaitingResponse, Certainty::Unknown));
//! assert_eq!(error.elapsed(), Duration::from_secs(1));
//! assert_eq!(broker.frames_seen(), 1);
//! broker.expect_nothing().await;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[cfg(feature = "tls")]
mod certificates;
mod frame_stream;
mod log;
mod network;
mod peer;
mod pipe;
mod responses;
mod signer;
mod socks5_proxy;
mod table;
mod timing;
#[cfg(feature = "tls")]
mod tls_server;

#[cfg(feature = "tls")]
pub use self::{
    certificates::{Authority, Issued},
    tls_server::{TlsServer, tls_client_config},
};
pub use self::{
    log::{LogLine, LogSink},
    network::{Dialing, Network},
    peer::{Rest, ScriptedPeer},
    pipe::{AtLimit, PipeEnd},
    signer::{Readiness, ScriptedSigner},
    socks5_proxy::serve_socks5,
    table::{Completion, Generation, PendingRequest, PendingTable},
    timing::{settle, steady_clock},
};
