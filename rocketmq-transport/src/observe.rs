//! Usage snapshots and failure logging.
//!
//! [`Usage`] reports the resources in use at each peer, and [`InFlight`] lists individual requests.
//! [`FailureLine`] and [`LogThrottle`] let a layer above the transport log its failures in the same format.

mod cause;
pub(crate) mod in_flight;
mod log;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(not(feature = "metrics"))]
mod no_metrics;
mod throttle;
mod unsolicited;
pub(crate) mod usage;

pub use self::{
    in_flight::{InFlight, InFlightRequest},
    usage::{PeerUsage, Usage},
};
pub use crate::core::{generation::PendingRequestOwner, pending::Counters};

#[cfg(feature = "metrics")]
pub(crate) use self::metrics::{MeasuredRequest, Metrics};
#[cfg(not(feature = "metrics"))]
pub(crate) use self::no_metrics::{MeasuredRequest, Metrics};
pub use self::{
    log::{FailureKey, FailureLine},
    throttle::{LogDecision, LogThrottle, Suppressed},
};
pub(crate) use self::{
    log::{request_failed, requests_failed},
    unsolicited::UnsolicitedLog,
};
