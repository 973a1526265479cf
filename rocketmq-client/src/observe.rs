//! What operators see of the operations of producers and consumers: spans, and metrics.

mod consumer_observer;
pub(crate) mod log;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(not(feature = "metrics"))]
mod no_metrics;
mod operation;
pub(crate) mod span;

#[cfg(feature = "metrics")]
pub(crate) use self::metrics::{GroupMetrics, ProducerMetrics};
#[cfg(not(feature = "metrics"))]
pub(crate) use self::no_metrics::{GroupMetrics, ProducerMetrics};
pub(crate) use self::{
    consumer_observer::{ConsumerObserver, DetachedOperation},
    operation::{ConsumerOperation, ErrorType},
};
