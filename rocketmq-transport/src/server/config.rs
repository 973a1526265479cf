//! The settings of a server.

use std::{num::NonZeroUsize, str::FromStr, time::Duration};

use crate::{codec::FrameLimits, config::parse::ParseSettingError};

/// The settings of a server.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ServerConfig {
    /// Size limits for sent and received frames. A larger request closes its connection. A larger response is
    /// replaced by [`Code::SYSTEM_ERROR`](crate::Code::SYSTEM_ERROR). Default 16 MiB for a frame and 1 MiB
    /// for its header.
    pub limits: FrameLimits,
    /// Maximum requests in flight per connection. At the limit, the server stops reading once 8 KiB of
    /// requests wait. It notices a disconnect behind them only when reading resumes. Default 256.
    pub max_in_flight: NonZeroUsize,
    /// How long requests in flight may continue once the server is closed, or the client has shut down its
    /// write side and is below `max_in_flight`. [`Duration::MAX`] means no limit. Default 5 s.
    pub max_drain: Duration,
    /// How long a connection may be idle: nothing is read or written, and no request is in flight. It is
    /// closed after that. Brokers have the same limit. It also applies while the client reads none of its
    /// responses, or has left at `max_in_flight` and no request completes. [`Duration::MAX`] means no limit.
    /// Default 120 s.
    pub max_idle: Duration,
    /// The header encoding of responses. Default JSON.
    pub response_encoding: ResponseEncoding,
    /// The `version` field of each response (`MQVersion`). Default 479, which is 5.3.3.
    pub version: i16,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            limits: FrameLimits::default(),
            max_in_flight: const { NonZeroUsize::new(256).expect("256 is not zero") },
            max_drain: Duration::from_secs(5),
            max_idle: Duration::from_mins(2),
            response_encoding: ResponseEncoding::Json,
            version: 479,
        }
    }
}

/// The header encoding of responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResponseEncoding {
    /// JSON for every request, as in brokers since 5.0.
    #[default]
    Json,
    /// The encoding of the request, as in brokers 4.9.4 to 4.9.8.
    AsRequest,
}

/// Accepts `json` or `as-request`, ignoring case.
impl FromStr for ResponseEncoding {
    type Err = ParseSettingError;

    fn from_str(text: &str) -> Result<Self, ParseSettingError> {
        ParseSettingError::choose(text, &[("json", Self::Json), ("as-request", Self::AsRequest)])
    }
}
