//! An asynchronous transport for the Apache RocketMQ remoting protocol, with an end-to-end deadline for each
//! request.
//!
//! [`Transport::call`] sends a request and waits for its response. One deadline covers admission, connecting,
//! signing, queueing, writing and waiting for the response. A [`TransportError`] contains the [`Stage`] in
//! which the request failed, the time spent in each stage ([`StageClock`]), and whether the peer may have
//! acted on it ([`Certainty`]). A request that times out or is cancelled does not fail others on the same
//! connection, unless its partly written frame holds them up for 3 s. They then fail as `NotStarted`, and can
//! be sent again; see [`RetirePolicy`].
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
//! The items in all modules except `fault` and `test_support` are re-exported at the crate root. The package
//! includes examples that run without a cluster.
//!
//! # Features
//!
//! | feature | what it adds | default |
//! |---|---|---|
//! | `tls` | connections over TLS, with ring as the default crypto provider | yes |
//! | `tls-no-provider` | the same without ring; the application installs a rustls crypto provider | no |
//! | `socks5` | connections through SOCKS5 proxies | no |
//! | `metrics` | metrics of requests and connections, through the `metrics` facade | no |
//! | `fault-script` | a server with scripted faults | no |
//! | `test-support` | scripted peers and streams for tests; includes `fault-script` | no |
//!
//! # Logs
//!
//! The crate logs with `tracing`. Failed requests are logged at `warn` with the target `rocketmq::request`,
//! along with their stage, certainty and the milliseconds spent in each stage. Similar failures are
//! rate-limited by a [`LogThrottle`].
//!
//! Unsolicited responses are logged at `warn`, connection events at `info`, late responses at `debug`, and
//! frames at `trace`. Bodies, field values and secrets are never logged.

#![warn(clippy::disallowed_methods)]

mod channel;
pub mod codec;
pub mod config;
pub mod connect;
mod connection;
mod core;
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

/// Admission control: limits on in-flight requests and bytes.
///
/// A request is charged at three [levels](Level), each with a [`Limit`]: its [`Class`] at its peer, the peer,
/// and the whole transport. Control requests are charged only at the class level. If a limit is reached, the
/// call either fails with a [`Refusal`] or waits, depending on [`Admission`]. Nothing is sent before a
/// request is admitted.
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
