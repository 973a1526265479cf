//! The evidence of an attempt for the health of its broker.

use std::{mem, time::Duration};

use rocketmq_transport::Code;

use crate::{
    cluster::routes::PublishBroker,
    core::health::{Evidence, HealthMonitor},
    producer::outcome::error_kind::{AttemptFailure, SendErrorKind},
    protocol::{code, status::StatusClass},
};

/// The evidence of an attempt that failed after it had `waited` for the broker. `None` if the client or the message is
/// the cause.
pub(crate) fn of_failure(failure: &AttemptFailure, waited: Duration) -> Option<Evidence> {
    match &failure.kind {
        SendErrorKind::Transport(error) => Evidence::of(error, waited),
        SendErrorKind::Answer { code, remark } => match StatusClass::of(*code, remark) {
            StatusClass::Unavailable | StatusClass::Unknown => Some(Evidence::Overloaded),
            StatusClass::Misdirected if matches!(*code, Code::GO_AWAY | code::SERVICE_NOT_AVAILABLE) => {
                Some(Evidence::Overloaded)
            }
            // These statuses concern the topic or the message.
            StatusClass::Misdirected | StatusClass::Disabled | StatusClass::Rejected => {
                Some(Evidence::Responded)
            }
        },
        SendErrorKind::UnreadableAnswer(_)
        | SendErrorKind::InvalidMessage(_)
        | SendErrorKind::DeadlineExpired
        | SendErrorKind::Route(_)
        | SendErrorKind::NoSuchQueue(_)
        | SendErrorKind::QueueSaturated(_)
        | SendErrorKind::KeyPaused { .. }
        | SendErrorKind::Unsupported(_)
        | SendErrorKind::Interrupted
        | SendErrorKind::Closed => None,
    }
}

/// Held during a request. If the caller drops the send meanwhile, the broker is probed.
///
/// A caller may use a timeout that is shorter than every limit of the send. A broker that hangs would then fail each of
/// its messages.
pub(crate) struct ProbeOnDrop<'a> {
    pub(crate) brokers: &'a HealthMonitor,
    pub(crate) broker: &'a PublishBroker,
}

impl ProbeOnDrop<'_> {
    /// Ends the guard without a probe.
    pub(crate) fn disarm(self) {
        mem::forget(self);
    }
}

impl Drop for ProbeOnDrop<'_> {
    fn drop(&mut self) {
        self.brokers.record_dropped(self.broker);
    }
}
