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
//! use bytes::Bytes;
//! use rocketmq_transport::{Certainty, Code, Peer, Request, RequestDeadline, Transport, TransportConfig};
//!
//! let transport = Transport::new(TransportConfig::default())?;
//! let broker: Peer = "127.0.0.1:10911".parse()?;
//! let request = Request { code: Code(28), header: &(), body: Bytes::new() };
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

mod channel;
mod codec;
mod config;
mod connect;
mod connection;
mod core;
mod deprecated;
mod error;
#[cfg(feature = "fault-script")]
pub mod fault;
mod io;
mod observe;
mod runtime;
mod server;
#[cfg(feature = "test-support")]
pub mod test_support;
mod transport;

#[cfg(feature = "socks5")]
pub use self::connect::{
    Destinations, Socks5ConfigError, Socks5Connector, Socks5Error, Socks5ErrorKind, Socks5Proxy,
};
#[cfg(feature = "tls")]
pub use self::connect::{TlsConfig, TlsConfigError, TlsConnector};
pub use self::core::{
    budget::{Class, Dimension, Level, Limit, Permit, Refusal, Used},
    deadline::RequestDeadline,
    failure::{CloseCause, RetireReason, TransportErrorKind},
    generation::PendingRequestOwner,
    pending::Counters,
    stage::{Certainty, Stage, StageClock},
};
pub use codec::{
    Command, EncodeError, EncodeOptions, Field, FirstBytes, FrameError, FrameLimits, JsonError,
    command::{Code, FieldError, Fields, Header, HeaderEncoding, Language, Opaque, Request, Response},
    decode_frame, normalize_json,
};
#[doc(hidden)]
pub use config::text;
pub use config::{
    ConfigError, FailureLog, RetirePolicy, TransportConfig,
    options::{Admission, CallOptions, IntoCallOptions},
    parse::ParseSettingError,
    peer_requests::{Handling, PeerRequestHandler},
    signer::{AclError, AclSigner, SignError, Signature, Signer, Signing},
};
pub use connect::{
    ConnectError, Connecting, Connector, DialFailure, DialOptions, DialProgress, Dialer, KeepAlive, Resolver,
    Resolving, TcpConnector,
};
pub use deprecated::*;
pub use error::{
    TransportError,
    excerpt::{ErrorChain, Excerpt},
    late::LateAnswer,
    tls::{TlsError, TlsErrorKind},
};
pub use io::{
    peer::{Peer, PeerError},
    stream::{Stream, WriteReport},
};
pub use observe::{
    FailureLine, LogDecision, LogThrottle, Suppressed,
    in_flight::{InFlight, InFlightRequest},
    usage::{PeerUsage, Usage},
};
pub use runtime::{
    jitter::with_jitter,
    panic::{Panicked, UserCode},
};
pub use server::{ClientHandle, Handler, ResponseEncoding, Server, ServerConfig, serve};
pub use transport::{
    Completed, Transport, TransportBuilder, Written, call::RequestFuture, close::CloseReport,
};
