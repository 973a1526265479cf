//! The evidence of an attempt for the health of its broker.

use std::time::Duration;

use rocketmq_transport::Certainty;

use super::retry::is_busy;
use crate::{
    core::health::Evidence,
    producer::outcome::error_kind::{AttemptFailure, SendErrorKind},
};

/// The evidence of an attempt that failed after it had `waited` for the broker. `None` if the client or the message is
/// the cause.
pub(crate) fn of_failure(failure: &AttemptFailure, waited: Duration) -> Option<Evidence> {
    match &failure.kind {
        SendErrorKind::Transport(error) => Evidence::of(error, waited),
        SendErrorKind::Answer { code, remark }
            if is_busy(*code, remark) || failure.certainty == Certainty::Unknown =>
        {
            Some(Evidence::Overloaded)
        }
        // The other statuses concern the topic or the message.
        SendErrorKind::Answer { .. } => Some(Evidence::Responded),
        SendErrorKind::UnreadableAnswer(_)
        | SendErrorKind::InvalidMessage(_)
        | SendErrorKind::DeadlineExpired
        | SendErrorKind::Route(_)
        | SendErrorKind::NoSuchQueue(_)
        | SendErrorKind::QueueSaturated(_)
        | SendErrorKind::KeyPaused { .. }
        | SendErrorKind::Unsupported(_)
        | SendErrorKind::Interrupted
        | SendErrorKind::Superseded
        | SendErrorKind::Closed => None,
    }
}
