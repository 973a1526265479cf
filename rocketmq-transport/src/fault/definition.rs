//! The faults that a server can inject.

use std::{borrow::Cow, time::Duration};

use crate::codec::command::Code;

/// One fault, with the requests or connections that it applies to.
///
/// Requires the `fault-script` feature.
///
/// # Examples
///
/// ```
/// use rocketmq_transport::{
///     Code,
///     fault::{Fault, RequestFault},
/// };
///
/// let busy = RequestFault::Answer { code: Code(2), remark: "busy".into() };
/// let fault = Fault::on(Code(310), busy).skip(3).times(2);
/// assert_eq!("code=310,skip=3,times=2,answer=2:busy".parse(), Ok(fault));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub(super) kind: FaultKind,
    pub(super) field: Option<(FieldSelector, u64)>,
    pub(super) skip: u64,
    pub(super) times: u64,
}

/// Selects requests by a numeric header field, such as a queue id. The layer above the transport defines the
/// selectors.
///
/// Requires the `fault-script` feature.
///
/// # Examples
///
/// ```
/// use rocketmq_transport::{
///     Code,
///     fault::{Fault, FieldSelector, RequestFault},
/// };
///
/// const PARTITION: FieldSelector = FieldSelector { name: "partition", fields: &["partitionId", "p"] };
/// let fault = Fault::on(Code(30), RequestFault::Never).field(PARTITION, 3);
/// assert_eq!(Fault::parse("code=30,partition=3,never", &[PARTITION]), Ok(fault));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldSelector {
    /// The selector's name in a fault's text form.
    pub name: &'static str,
    /// The header field's names, which may differ between operations.
    pub fields: &'static [&'static str],
}

/// A fault injected into a request.
///
/// Requires the `fault-script` feature.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestFault {
    /// Handle the request immediately, but delay the response. The request counts as in flight until then.
    Delay(Duration),
    /// Handle the request, but never respond.
    Never,
    /// Neither handle the request nor respond.
    Ignore,
    /// Handle the request and send the response twice.
    Twice,
    /// Handle the request and respond with the wrong opaque.
    Opaque(WrongOpaque),
    /// Send this response without handling the request, unless the status is a
    /// [partial success](crate::Handler::is_partial_success).
    Answer {
        /// The response code.
        code: Code,
        /// The remark; empty for none.
        remark: Cow<'static, str>,
    },
    /// Handle the request and respond with a run of 0xFF bytes, which is not a valid frame.
    Garbage {
        /// The number of bytes.
        bytes: usize,
    },
}

/// The opaque to send instead of the request's own.
///
/// Requires the `fault-script` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WrongOpaque {
    /// The request's opaque with all bits inverted, so that it normally matches no request.
    Unknown,
    /// The opaque of the latest request on another connection, or as `Unknown` if there was none. If a
    /// request in flight on this connection has the same opaque, the response completes that request.
    Foreign,
}

/// A fault injected into a connection, chosen when the connection is accepted.
///
/// Requires the `fault-script` feature.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionFault {
    /// The operating system accepts the connection, and the server reads nothing for this long.
    Slow(Duration),
    /// The server does not listen, so the operating system refuses new connections, for as long as the script
    /// contains this fault.
    ///
    /// `skip` and `times` have no effect, since refused connections cannot be counted. Open connections
    /// continue. Without a listening socket the fault has no effect.
    Refuse,
    /// The server stops reading after a number of bytes. The connection stays open until the server shuts
    /// down, even if the client has closed it.
    StopReading {
        /// The number of bytes.
        after: u64,
    },
    /// The server closes the connection after a number of bytes.
    Cut {
        /// The direction whose bytes are counted.
        direction: Direction,
        /// The number of bytes. 0 means at once for [`Direction::In`], and in place of the first byte for
        /// [`Direction::Out`].
        after: u64,
        /// How the connection is closed.
        how: Cut,
    },
}

/// The direction of traffic on a connection.
///
/// Requires the `fault-script` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    In,
    /// From the server to the client.
    Out,
}

/// How a server closes a connection. Requests that were fully received are still handled, but no more
/// responses are sent.
///
/// Requires the `fault-script` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cut {
    /// The server shuts down its write side and discards anything that the client still sends.
    Fin,
    /// The server resets the connection: reads and writes of the client fail, and bytes in flight are lost.
    Rst,
    /// The server shuts down its write side but keeps handling the client's requests.
    Half,
}

/// A fault of requests or of connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// Requests with this code, or all.
    Request(Option<Code>, RequestFault),
    Connection(ConnectionFault),
}

impl Fault {
    /// Creates a fault that applies to requests with `code`.
    #[must_use]
    pub const fn on(code: Code, fault: RequestFault) -> Self {
        Self::with(FaultKind::Request(Some(code), fault))
    }

    /// Creates a fault that applies to all requests.
    #[must_use]
    pub const fn on_any(fault: RequestFault) -> Self {
        Self::with(FaultKind::Request(None, fault))
    }

    /// Creates a fault that applies to connections.
    #[must_use]
    pub const fn on_connection(fault: ConnectionFault) -> Self {
        Self::with(FaultKind::Connection(fault))
    }

    /// Restricts the fault to requests whose `selector` field equals `value`. Has no effect on connection
    /// faults.
    #[must_use]
    pub const fn field(mut self, selector: FieldSelector, value: u64) -> Self {
        self.field = Some((selector, value));
        self
    }

    /// Skips the first `skip` matching requests or connections. Default 0.
    #[must_use]
    pub const fn skip(mut self, skip: u64) -> Self {
        self.skip = skip;
        self
    }

    /// Limits how many times the fault is injected. Default: no limit.
    #[must_use]
    pub const fn times(mut self, times: u64) -> Self {
        self.times = times;
        self
    }

    const fn with(kind: FaultKind) -> Self {
        Self { kind, field: None, skip: 0, times: u64::MAX }
    }
}
