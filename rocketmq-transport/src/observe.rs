//! What operators see of requests: log lines, the rate limit of similar ones, and metrics.

pub(crate) mod in_flight;
mod log;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(not(feature = "metrics"))]
mod no_metrics;
mod throttle;
mod unsolicited;
pub(crate) mod usage;

#[cfg(feature = "metrics")]
pub(crate) use self::metrics::{MeasuredRequest, Metrics};
#[cfg(not(feature = "metrics"))]
pub(crate) use self::no_metrics::{MeasuredRequest, Metrics};
pub use self::{
    log::FailureLine,
    throttle::{LogDecision, LogThrottle, Suppressed},
};
pub(crate) use self::{
    log::{request_failed, requests_failed},
    unsolicited::UnsolicitedLog,
};
