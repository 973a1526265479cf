//! The faults that a server can have.

use std::{borrow::Cow, time::Duration};

use crate::codec::command::Code;

/// One fault, with the requests or connections that it applies to.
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

/// Selects requests by a number in their header. The protocol above the transport defines it, for example for its queues.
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
    /// The name in the text form of faults.
    pub name: &'static str,
    /// The names of the header field. Operations may differ in them.
    pub fields: &'static [&'static str],
}

/// A fault of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestFault {
    /// It is handled at once and answered after this delay. Until then it counts as in flight.
    Delay(Duration),
    /// It is handled and never answered.
    Never,
    /// It is neither handled nor answered.
    Ignore,
    /// It is handled and answered twice.
    Twice,
    /// It is handled and answered with an opaque other than its own.
    Opaque(WrongOpaque),
    /// It is not handled, and answered with this response.
    Answer {
        /// The response code.
        code: Code,
        /// The remark; empty for none.
        remark: Cow<'static, str>,
    },
    /// It is handled and answered with bytes that are not a frame: 0xFF, repeated.
    Garbage {
        /// The number of bytes.
        bytes: usize,
    },
}

/// The opaque of a response that does not have that of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WrongOpaque {
    /// The opaque of the request with all bits inverted, which no client counts up to.
    Unknown,
    /// The opaque of the latest request on another connection, or as `Unknown` if there was none. If a request in flight on this
    /// connection has the same opaque, the response completes that request.
    Foreign,
}

/// A fault of a connection. It is chosen when the connection is accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionFault {
    /// The operating system accepts the connection, and the server reads nothing for this long.
    Slow(Duration),
    /// The server does not listen, so the operating system refuses new connections, for as long as the script has this fault.
    ///
    /// `skip` and `times` have no effect, since refused connections cannot be counted. Open connections continue. Without a
    /// listening socket the fault has no effect.
    Refuse,
    /// The server reads no more after a number of bytes. The connection stays open until the server ends, even if the client has
    /// closed it.
    StopReading {
        /// The number of bytes.
        after: u64,
    },
    /// The server ends the connection after a number of bytes.
    Cut {
        /// The direction whose bytes are counted.
        direction: Direction,
        /// The number of bytes. 0 means at once for [`Direction::In`], and in place of the first byte for [`Direction::Out`].
        after: u64,
        /// How the connection ends.
        how: Cut,
    },
}

/// A direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    In,
    /// From the server to the client.
    Out,
}

/// How a server ends a connection. Complete requests that were received before are handled, and nothing is answered afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cut {
    /// The server closes its direction, and discards what the client still sends.
    Fin,
    /// The server resets the connection: reads and writes of the client fail, and bytes in flight are lost.
    Rst,
    /// The server closes its direction, and still handles the requests of the client.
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
    /// A fault of requests with `code`.
    #[must_use]
    pub const fn on(code: Code, fault: RequestFault) -> Self {
        Self::with(FaultKind::Request(Some(code), fault))
    }

    /// A fault of all requests.
    #[must_use]
    pub const fn on_any(fault: RequestFault) -> Self {
        Self::with(FaultKind::Request(None, fault))
    }

    /// A fault of connections.
    #[must_use]
    pub const fn on_connection(fault: ConnectionFault) -> Self {
        Self::with(FaultKind::Connection(fault))
    }

    /// Limits the fault to requests whose header has `value` in the field of `selector`. No effect on faults of connections.
    #[must_use]
    pub const fn field(mut self, selector: FieldSelector, value: u64) -> Self {
        self.field = Some((selector, value));
        self
    }

    /// Leaves out the first `skip` requests or connections that the fault applies to. Default 0.
    #[must_use]
    pub const fn skip(mut self, skip: u64) -> Self {
        self.skip = skip;
        self
    }

    /// Limits how many requests or connections have the fault. Default no limit.
    #[must_use]
    pub const fn times(mut self, times: u64) -> Self {
        self.times = times;
        self
    }

    const fn with(kind: FaultKind) -> Self {
        Self { kind, field: None, skip: 0, times: u64::MAX }
    }
}
