//! Transport settings and per-call options.
//!
//! [`TransportConfig`] holds the limits and timeouts, and [`CallOptions`] holds a call's deadline and class.
//! A [`Signer`] such as [`AclSigner`] authenticates outgoing requests. A [`PeerRequestHandler`] serves the
//! requests that peers send.

pub(crate) mod options;
pub(crate) mod parse;
pub(crate) mod peer_requests;
pub(crate) mod signer;
#[doc(hidden)]
pub mod text;

pub use self::{
    options::{CallOptions, IntoCallOptions},
    parse::ParseSettingError,
    peer_requests::{Handling, PeerRequestHandler},
    signer::{AclError, AclSigner, SignError, Signature, Signer, Signing},
};

use std::{str::FromStr, time::Duration};

use crate::{
    codec::{FrameLimits, command::HeaderEncoding},
    core::budget::{Limit, Limits},
};

/// The settings of a [`Transport`](crate::Transport).
///
/// # Examples
///
/// ```
/// use rocketmq_transport::{Limit, TransportConfig};
///
/// let mut config = TransportConfig::default();
/// config.peer_limit = Limit { requests: 1_000, bytes: 64 << 20 };
/// config.validate()?;
/// # Ok::<(), rocketmq_transport::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TransportConfig {
    /// The combined limit for data requests and long polls across all peers. Default 65,536 requests and 512
    /// MiB.
    pub client_limit: Limit,
    /// The combined limit for data requests and long polls to one peer. Default 16,384 requests and 128 MiB.
    ///
    /// A partly written frame stops counting against any limit when its connection is retired, and stays in
    /// memory until it is written or the connection closes. That is one frame for each retired connection,
    /// plus up to 16 KiB with TLS. A peer normally has at most four retired connections.
    pub peer_limit: Limit,
    /// The limit for control requests to one peer. It is independent of the other limits, so heartbeats are
    /// still sent when those are exhausted. Default 64 requests and 1 MiB.
    pub control_limit: Limit,
    /// The limit for data requests to one peer. Default 16,384 requests and 128 MiB.
    pub data_limit: Limit,
    /// The limit for long polls to one peer. Default 16,384 requests and 128 MiB. A consumer keeps one long
    /// poll in flight for each idle queue.
    pub long_poll_limit: Limit,
    /// The per-connection limit for peer-initiated requests that are being handled. The same limit applies to
    /// responses waiting to be written. Default 65,536 requests and 32 MiB. Each request is charged its frame
    /// length plus 512 bytes, so with the defaults the byte limit is reached first. A request beyond the
    /// limit is refused with [`Code::SYSTEM_BUSY`](crate::Code::SYSTEM_BUSY).
    pub peer_request_limit: Limit,
    /// How long [handling](crate::PeerRequestHandler) a peer's request may take. Default 60 s.
    pub peer_request_timeout: Duration,
    /// The largest frame written or read, including its length prefix. Default and maximum 16 MiB, which is
    /// also the brokers' limit (`NettyDecoder`).
    ///
    /// Brokers do not limit the frames that they write. If this setting is at its maximum,
    /// [bulk connections](crate::Transport::bulk) therefore read frames of up to 160 MiB. Any lower value
    /// applies to bulk connections as well.
    pub max_frame_bytes: usize,
    /// The largest header written or read. Default 1 MiB, maximum 16 MiB - 1, since the length is a 24-bit
    /// field.
    pub max_header_bytes: usize,
    /// How long a received frame may be incomplete before the connection is closed. Default 30 s.
    pub max_frame_read: Duration,
    /// How long writing one frame may take. The connection is closed after that, which fails all of its
    /// requests. Default [`Duration::MAX`], which means no limit.
    pub max_frame_write: Duration,
    /// How long a write or flush may make no progress. The connection is closed after that, which fails all
    /// of its requests. Default [`Duration::MAX`], which means no limit: a stalled connection is
    /// [retired](RetirePolicy) after 3 s instead.
    pub max_write_stall: Duration,
    /// The timeout for one connection attempt (a dial), including name resolution and any handshake. Default
    /// 3 s. A [slower lookup](crate::TcpConnector#slow-lookups) continues, and serves the next dial.
    pub connect_timeout: Duration,
    /// The backoff after the first failed dial. It doubles with each further failure, up to
    /// [`max_backoff`](Self::max_backoff), and jitter shortens it by up to half. Default 100 ms.
    pub min_backoff: Duration,
    /// The maximum backoff after a failed dial. Default 5 s, maximum one day.
    pub max_backoff: Duration,
    /// When to retire an unresponsive connection. A retired connection accepts no new requests and finishes
    /// those in flight. Default [`RetirePolicy::OnSilence`].
    pub retire: RetirePolicy,
    /// How long a connection with an overdue response may go without receiving any response before it counts
    /// as silent. Default 1 s.
    pub min_silence: Duration,
    /// How long an abandoned request is remembered, so that its late response can be matched to it. Default
    /// 60 s.
    pub late_window: Duration,
    /// How many abandoned requests one connection remembers, each as a tombstone. Beyond that the oldest are
    /// forgotten, and their late responses count as unsolicited. Default 4,096.
    pub max_tombstones: usize,
    /// How long a retired connection may take to finish its requests. It is closed after that, and the
    /// remaining requests fail. Default 120 s.
    pub max_drain: Duration,
    /// How long a connection may be unused before it is replaced. Brokers close unused connections after
    /// 120 s. Default 100 s. For [bulk connections](crate::Transport::bulk) it is at most 45 s.
    pub max_idle: Duration,
    /// How long a peer may go without connections and requests before all its state is released, including
    /// the reconnect backoff. Default 5 min.
    pub max_peer_idle: Duration,
    /// The opaque (correlation id) of the first request on each connection. Default -1,000,000.
    ///
    /// Apache's proxy tags some error responses with its own counter instead of the request's opaque. That
    /// counter starts at 0 and grows with each request. Opaques that start well below 0 never catch up with
    /// it, so such a response cannot complete the wrong request.
    pub first_opaque: i32,
    /// The number of requests after which a connection is replaced, since no opaque is used twice on it.
    /// Default and maximum 2^32, the number of opaques.
    pub opaques_per_connection: u64,
    /// The encoding of written headers. Received frames may use either. Default JSON.
    pub header_encoding: HeaderEncoding,
    /// The `version` field of each request (`MQVersion`). Default 479, which is 5.3.3. Clients of this
    /// version receive go-away responses, and get routes in standard JSON.
    pub version: i16,
    /// Whether the transport logs failed requests. Turn this off if a higher layer logs them. Default on.
    pub failure_log: FailureLog,
}

impl Default for TransportConfig {
    fn default() -> Self {
        Self {
            client_limit: Limit { requests: 65_536, bytes: 512 << 20 },
            peer_limit: Limit { requests: 16_384, bytes: 128 << 20 },
            control_limit: Limit { requests: 64, bytes: 1 << 20 },
            data_limit: Limit { requests: 16_384, bytes: 128 << 20 },
            long_poll_limit: Limit { requests: 16_384, bytes: 128 << 20 },
            peer_request_limit: Limit { requests: 65_536, bytes: 32 << 20 },
            peer_request_timeout: Duration::from_secs(60),
            max_frame_bytes: MAX_FRAME_BYTES,
            max_header_bytes: 1 << 20,
            max_frame_read: Duration::from_secs(30),
            max_frame_write: Duration::MAX,
            max_write_stall: Duration::MAX,
            connect_timeout: Duration::from_secs(3),
            min_backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(5),
            retire: RetirePolicy::OnSilence,
            min_silence: Duration::from_secs(1),
            late_window: Duration::from_secs(60),
            max_tombstones: 4_096,
            max_drain: Duration::from_mins(2),
            max_idle: Duration::from_secs(100),
            max_peer_idle: Duration::from_mins(5),
            first_opaque: -1_000_000,
            opaques_per_connection: MAX_OPAQUES,
            header_encoding: HeaderEncoding::Json,
            version: 479,
            failure_log: FailureLog::On,
        }
    }
}

impl TransportConfig {
    /// The limits of frames that are written. No broker accepts a longer one, even on a bulk connection.
    pub(crate) const fn frame_limits(&self) -> FrameLimits {
        let max_frame_bytes =
            if self.max_frame_bytes < MAX_FRAME_BYTES { self.max_frame_bytes } else { MAX_FRAME_BYTES };
        FrameLimits { max_frame_bytes, max_header_bytes: self.max_header_bytes }
    }

    /// The limits of frames that are read.
    pub(crate) const fn read_limits(&self) -> FrameLimits {
        FrameLimits { max_frame_bytes: self.max_frame_bytes, max_header_bytes: self.max_header_bytes }
    }

    /// Derives the settings for bulk connections.
    pub(crate) fn for_bulk(&self) -> Self {
        let is_lowered = self.max_frame_bytes < MAX_FRAME_BYTES;
        let max_frame_bytes = if is_lowered { self.max_frame_bytes } else { MAX_BULK_FRAME_BYTES };
        Self { max_frame_bytes, max_idle: self.max_idle.min(MAX_BULK_IDLE), ..self.clone() }
    }

    pub(crate) const fn limits(&self) -> Limits {
        Limits {
            client: self.client_limit,
            peer: self.peer_limit,
            control: self.control_limit,
            data: self.data_limit,
            long_poll: self.long_poll_limit,
        }
    }

    /// The per-connection limits for peer-initiated requests.
    pub(crate) const fn peer_request_limits(&self) -> Limits {
        let limit = self.peer_request_limit;
        let none = Limit { requests: u64::MAX, bytes: u64::MAX };
        Limits { client: none, peer: none, control: limit, data: limit, long_poll: limit }
    }

    /// Checks the settings. [`Transport::new`](crate::Transport::new) does the same.
    ///
    /// # Errors
    ///
    /// Fails if a setting is out of range. The error names the first such setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let check =
            |setting, holds: bool, reason| if holds { Ok(()) } else { Err(ConfigError { setting, reason }) };
        check(
            "max_frame_bytes",
            (MIN_FRAME_BYTES..=MAX_FRAME_BYTES).contains(&self.max_frame_bytes),
            "must be between 64 bytes and 16 MiB",
        )?;
        check(
            "max_header_bytes",
            (MIN_FRAME_BYTES..=MAX_HEADER_BYTES).contains(&self.max_header_bytes),
            "must be between 64 bytes and 16 MiB - 1",
        )?;
        for (setting, limit) in [
            ("client_limit", self.client_limit),
            ("peer_limit", self.peer_limit),
            ("control_limit", self.control_limit),
            ("data_limit", self.data_limit),
            ("long_poll_limit", self.long_poll_limit),
            ("peer_request_limit", self.peer_request_limit),
        ] {
            check(
                setting,
                limit.requests > 0 && limit.bytes > 0,
                "must allow at least one request and one byte",
            )?;
        }
        for (setting, duration) in [
            ("peer_request_timeout", self.peer_request_timeout),
            ("max_frame_read", self.max_frame_read),
            ("max_frame_write", self.max_frame_write),
            ("max_write_stall", self.max_write_stall),
            ("connect_timeout", self.connect_timeout),
            ("min_silence", self.min_silence),
            ("max_idle", self.max_idle),
            ("max_peer_idle", self.max_peer_idle),
        ] {
            check(setting, !duration.is_zero(), "must be longer than zero")?;
        }
        check("max_backoff", self.min_backoff <= self.max_backoff, "must not be shorter than min_backoff")?;
        check("max_backoff", self.max_backoff <= DAY, "must not be longer than a day")?;
        check("max_tombstones", self.max_tombstones > 0, "must be at least 1")?;
        check(
            "opaques_per_connection",
            (1..=MAX_OPAQUES).contains(&self.opaques_per_connection),
            "must be between 1 and 2^32",
        )?;
        check("version", self.version >= 0, "must not be negative")
    }
}

/// When to retire a connection whose responses do not arrive.
///
/// A retired connection finishes its in-flight requests, while new requests use a new connection.
///
/// Under either policy, a write that makes no progress, or whose caller has gone, may hold up other requests
/// for 3 s, or for [`min_silence`](TransportConfig::min_silence) if that is longer. The connection is then
/// retired, and its unwritten requests fail with [`NotStarted`](crate::TransportErrorKind::NotStarted).
/// It is retired earlier, which fails no request, if a request times out after the write has stalled for its
/// whole budget and for `min_silence`.
///
/// A retired connection does not stay open just to finish a frame whose caller has gone. It does for late
/// responses to fully written requests, and for one-way requests that a paused peer has yet to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RetirePolicy {
    /// Retire the connection when a response is overdue and no response at all has arrived for
    /// [`min_silence`](TransportConfig::min_silence).
    OnSilence,
    /// Retire the connection at the first response timeout. A request that waits for longer than
    /// [`max_drain`](TransportConfig::max_drain) may then fail because another one timed out.
    OnTimeout,
}

/// Accepts `on-silence` or `on-timeout`, ignoring case.
impl FromStr for RetirePolicy {
    type Err = ParseSettingError;

    fn from_str(text: &str) -> Result<Self, ParseSettingError> {
        ParseSettingError::choose(text, &[("on-silence", Self::OnSilence), ("on-timeout", Self::OnTimeout)])
    }
}

/// Whether the transport logs failed requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureLog {
    /// Log failed requests at `warn` with the target `rocketmq::request`. Similar failures are rate-limited
    /// and aggregated, as described for [`LogThrottle`](crate::LogThrottle).
    On,
    /// Do not log failed requests, for example because a higher layer logs them.
    Off,
}

/// Accepts `on` or `off`, ignoring case.
impl FromStr for FailureLog {
    type Err = ParseSettingError;

    fn from_str(text: &str) -> Result<Self, ParseSettingError> {
        ParseSettingError::choose(text, &[("on", Self::On), ("off", Self::Off)])
    }
}

/// The error returned when a setting is out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting} {reason}")]
pub struct ConfigError {
    setting: &'static str,
    reason: &'static str,
}

impl ConfigError {
    /// The stable error code: `RMQ-T11`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T11"
    }
}

/// The limit of brokers (`com.rocketmq.remoting.frameMaxLength`), including the length word.
const MAX_FRAME_BYTES: usize = 16 << 20;
/// A POP response contains up to 32 messages of up to 4 MiB each by default. The first bytes of TLS or HTTP,
/// read as a length, still exceed this limit, so those protocols are still detected.
const MAX_BULK_FRAME_BYTES: usize = 160 << 20;
/// No heartbeat keeps a bulk connection in use, and load balancers forget an idle connection after as little
/// as 50 s.
const MAX_BULK_IDLE: Duration = Duration::from_secs(45);
/// The header's length has 24 bits.
const MAX_HEADER_BYTES: usize = (1 << 24) - 1;
/// An opaque has 32 bits.
const MAX_OPAQUES: u64 = 1 << 32;
/// Far below the range of the clock, so that it can be added to an instant without a check.
const DAY: Duration = Duration::from_hours(24);
/// Enough for the smallest request.
const MIN_FRAME_BYTES: usize = 64;
