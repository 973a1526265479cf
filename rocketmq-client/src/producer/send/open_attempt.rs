//! An attempt that has not ended.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{
    cluster::latency::BrokerLatency,
    core::health::{Health, HealthMonitor, Witness},
    message::queue::MessageQueue,
    producer::policy::plan::{Alternative, AttemptPlan},
};

/// An attempt that has not ended.
pub(super) struct OpenAttempt<'p> {
    pub(super) number: u32,
    pub(super) queue: MessageQueue,
    pub(super) plan: AttemptPlan,
    pub(super) alternative: Alternative,
    /// The health of its broker when that was picked.
    pub(super) health: Health,
    /// Whether it was given up because the route has a new address for the broker.
    pub(super) has_moved: bool,
    pub(super) wait: BrokerWait<'p>,
}

/// The wait of an attempt for its broker. If the caller drops the send meanwhile, the broker is probed.
///
/// A caller may use a timeout that is shorter than every limit of the send. A broker that hangs would then fail each of
/// its messages.
pub(super) struct BrokerWait<'p> {
    pub(super) latency: Arc<BrokerLatency>,
    pub(super) began: Instant,
    /// `None` once the attempt has ended.
    brokers: Option<&'p HealthMonitor>,
}

impl<'p> BrokerWait<'p> {
    #[inline]
    pub(super) fn begin(brokers: &'p HealthMonitor, latency: &Arc<BrokerLatency>, began: Instant) -> Self {
        latency.lock().record_waiting(began);
        Self { latency: Arc::clone(latency), began, brokers: Some(brokers) }
    }

    /// The length of the wait at `now`. Usually it has only just begun, which spares the costly subtraction.
    #[inline]
    pub(super) fn elapsed(&self, now: Instant) -> Duration {
        if now == self.began { Duration::ZERO } else { now - self.began }
    }

    /// Leaves it to the caller to record the end of the wait.
    pub(super) const fn disarm(&mut self) {
        self.brokers = None;
    }

    #[cold]
    fn record_dropped(&self, brokers: &HealthMonitor) {
        let now = Instant::now();
        self.latency.lock().record_no_answer(self.began, now);
        brokers.record_dropped(&self.latency.broker);
        let waited_ms = self.elapsed(now).as_millis();
        let outcome = &format!("the application has dropped a send after {waited_ms} ms without an answer");
        brokers.log().unanswered(&self.latency, self.began, Witness { topic: None, stage: None, outcome });
    }
}

impl Drop for BrokerWait<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(brokers) = self.brokers {
            self.record_dropped(brokers);
        }
    }
}
