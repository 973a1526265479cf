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

mod call;
mod channel;
mod channels;
mod close;
mod close_signal;
mod codec;
mod command;
mod config;
mod connect;
mod connection;
mod core;
mod deprecated;
mod error;
mod excerpt;
#[cfg(feature = "fault-script")]
pub mod fault;
mod in_flight;
mod jitter;
mod late;
mod observe;
mod options;
mod panic;
mod peer;
mod peer_requests;
mod pool;
mod probe;
mod read_buffer;
mod resend;
mod server;
mod signer;
mod stream;
mod tasks;
#[cfg(feature = "test-support")]
pub mod test_support;
mod tls_error;
mod transport;
mod usage;

#[cfg(feature = "socks5")]
pub use self::connect::{
    Destinations, Socks5ConfigError, Socks5Connector, Socks5Error, Socks5ErrorKind, Socks5Proxy,
};
#[cfg(feature = "tls")]
pub use self::connect::{TlsConfig, TlsConfigError, TlsConnector};
pub use self::{
    call::RequestFuture,
    close::CloseReport,
    codec::{
        Command, EncodeError, EncodeOptions, Field, FirstBytes, FrameError, FrameLimits, JsonError,
        decode_frame, normalize_json,
    },
    command::{Code, FieldError, Fields, Header, HeaderEncoding, Opaque, Request, Response},
    config::{ConfigError, FailureLog, RetirePolicy, TransportConfig},
    connect::{
        ConnectError, Connecting, Connector, DialFailure, DialOptions, DialProgress, Dialer, KeepAlive,
        Resolver, Resolving, TcpConnector,
    },
    core::{
        budget::{Class, Dimension, Level, Limit, Permit, Refusal, Used},
        deadline::RequestDeadline,
        failure::{CloseCause, RetireReason, TransportErrorKind},
        generation::PendingRequestOwner,
        pending::Counters,
        stage::{Certainty, Stage, StageClock},
    },
    deprecated::*,
    error::TransportError,
    excerpt::{ErrorChain, Excerpt},
    in_flight::{InFlight, InFlightRequest},
    jitter::with_jitter,
    late::LateAnswer,
    observe::{FailureLine, LogDecision, LogThrottle, Suppressed},
    options::{Admission, CallOptions, IntoCallOptions},
    panic::{Panicked, UserCode},
    peer::{Peer, PeerError},
    peer_requests::{Handling, PeerRequestHandler},
    server::{ClientHandle, Handler, ResponseEncoding, Server, ServerConfig, serve},
    signer::{AclError, AclSigner, SignError, Signature, Signer, Signing},
    stream::{Stream, WriteReport},
    tls_error::{TlsError, TlsErrorKind},
    transport::{Completed, Transport, TransportBuilder, Written},
    usage::{PeerUsage, Usage},
};
