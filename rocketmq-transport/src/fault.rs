//! Server-side fault injection for testing clients: delays, missing responses and lost connections.
//!
//! Requires the `fault-script` feature.
//!
//! A [`FaultScript`] holds one server's [`Fault`]s, and can be changed while the server runs. The server is
//! started with [`Server::bind_with_faults`](crate::Server::bind_with_faults), or with [`serve()`] for a
//! single stream.
//!
//! [`Fault`] implements [`FromStr`](std::str::FromStr) for this text form:
//!
//! ```text
//! [code=N,][skip=N,][times=N,]FAULT
//!
//! delay=MS               handled at once, answered MS later
//! never                  handled, never answered
//! ignore                 neither handled nor answered
//! twice                  answered twice
//! opaque=unknown         answered with an opaque that no request has
//! opaque=foreign         answered with the opaque of a request on another connection
//! answer=CODE[:REMARK]   not handled, answered with this; REMARK is the rest of the text
//! garbage[=BYTES]        handled, answered with bytes that are not a frame [default: 64]
//!
//! connect=slow:MS        nothing is read for the first MS
//! connect=refuse         connections are refused; without skip and times
//! stop-reading[=BYTES]   nothing is read after the first BYTES [default: 0]
//! cut=in:BYTES:HOW       ended after BYTES from the client
//! cut=out:BYTES:HOW      ended after BYTES to the client; HOW is fin, rst or half
//! ```
//!
//! The first group applies to requests: those with the given `code`, or all requests if it is omitted. The
//! second group applies to connections. [`Fault::parse`] also accepts selectors for numeric header fields
//! ([`FieldSelector`]).
//!
//! # Examples
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::{net::SocketAddr, sync::Arc, time::Duration};
//! use bytes::Bytes;
//! use rocketmq_transport::{
//!     Certainty, Code, Command, Peer, Request, RequestDeadline, Response, Server, ServerConfig, Transport,
//!     TransportConfig,
//!     fault::{Fault, FaultScript, RequestFault},
//! };
//!
//! # #[cfg(feature = "test-support")] rocketmq_transport::test_support::steady_clock();
//! let done = |_: Command, _: SocketAddr| async {
//!     Some(Response::success())
//! };
//! let script = FaultScript::new([Fault::on(Code(310), RequestFault::Never).times(1)]);
//! let address = SocketAddr::from(([127, 0, 0, 1], 0));
//! let server =
//!     Server::bind_with_faults(address, Arc::new(done), ServerConfig::default(), script.clone()).await?;
//!
//! let transport = Transport::new(TransportConfig::default())?;
//! let peer = Peer::from(server.local_addr());
//! let send = || Request { code: Code(310), header: &(), body: Bytes::new() };
//! let soon = RequestDeadline::after(Duration::from_millis(200));
//! let error = transport.call(&peer, send(), soon).await.expect_err("the first request is never answered");
//! assert_eq!(error.certainty(), Certainty::Unknown);
//! transport.call(&peer, send(), RequestDeadline::after(Duration::from_secs(5))).await?;
//! assert_eq!(script.struck(), 1);
//! # Ok(()) }
//! ```

mod definition;
mod error;
mod listener;
mod parse;
mod responder;
mod script;
mod serve;
mod stream;
#[cfg(feature = "test-support")]
#[cfg(test)]
mod tests;

pub use self::{
    definition::{ConnectionFault, Cut, Direction, Fault, FieldSelector, RequestFault, WrongOpaque},
    error::FaultError,
    script::FaultScript,
    serve::serve,
    stream::{Abort, FaultyStream},
};
