//! Apache RocketMQ requests and responses over TCP, under one deadline.
//!
//! [`Transport::call`] sends a request and waits for its response. One deadline covers admission, connecting, signing, queueing, writing and
//! the wait. A [`TransportError`] contains the [`Stage`] in which the request failed, the time spent in each stage ([`StageClock`]), and what
//! may be assumed of the peer ([`Certainty`]). Other requests on the same connection are not affected.
//!
//! The crate implements frames, headers and codes. Topics, queues and brokers are part of `rocketmq-client`.
//!
//! ```no_run
//! # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use rocketmq_transport::{Certainty, Code, Peer, Request, RequestDeadline, Transport, TransportConfig};
//!
//! let transport = Transport::new(TransportConfig::default())?;
//! let broker: Peer = "127.0.0.1:10911".parse()?;
//! let request = Request::new(Code(202), &[("topic", "orders")]);
//! let deadline = RequestDeadline::after(Duration::from_millis(500));
//! match transport.call(&broker, request, deadline).await {
//!     Ok(completed) => println!("{} bytes", completed.response.body().len()),
//!     Err(error) if error.certainty() == Certainty::Unknown => println!("the broker may have acted: {error}"),
//!     Err(error) => println!("the broker has not acted: {error}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The items of all modules can also be imported from the root of the crate. The package has examples that need no cluster.
//!
//! # Features
//!
//! | feature | what it adds | default |
//! |---|---|---|
//! | `tls` | connections over TLS | yes |
//! | `socks5` | connections through SOCKS5 proxies | no |
//! | `metrics` | metrics of requests and connections, through the facade `metrics` | no |
//! | `fault-script` | a server with scripted faults | no |
//! | `test-support` | scripted peers and streams for tests; includes `fault-script` | no |
//!
//! # Logs
//!
//! The crate logs with `tracing`. A failed request is one `warn` event with the target `rocketmq::request`, its stage, its certainty and the
//! milliseconds spent in each stage. Unsolicited responses are `warn`, connections `info`, late responses `debug`, and frames `trace`. Bodies,
//! field values and secrets are never logged.

#![warn(clippy::disallowed_methods)]

mod channel;
pub mod codec;
pub mod config;
pub mod connect;
mod connection;
mod core;
mod deprecated;
pub mod error;
#[cfg(feature = "fault-script")]
pub mod fault;
#[cfg(feature = "test-support")]
#[doc(hidden)]
pub mod fuzz_bridge;
mod io;
pub mod observe;
mod runtime;
pub mod server;
#[cfg(feature = "test-support")]
pub mod test_support;
mod transport;

/// Admission: limits of the requests and bytes in flight.
///
/// A request counts at three [levels](Level), each with a [`Limit`]: its [`Class`] at its peer, the peer, and the whole transport. If one is
/// reached, the call fails with a [`Refusal`] or waits, as [`Admission`] says. Nothing has been sent then.
pub mod admission {
    pub use crate::{
        config::options::Admission,
        core::budget::{Class, Dimension, Level, Limit, Permit, Refusal, Used},
    };
}

pub use self::{
    admission::*,
    codec::*,
    config::*,
    connect::*,
    core::deadline::{ExpiryPolicy, RequestDeadline},
    deprecated::*,
    error::*,
    observe::*,
    runtime::{
        jitter::with_jitter,
        panic::{Panicked, UserCode},
    },
    server::*,
    transport::{
        Transport, TransportBuilder, Written,
        call::RequestFuture,
        close::CloseReport,
        pending::{Completed, PendingResponse},
    },
};
