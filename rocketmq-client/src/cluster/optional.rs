//! Requests that Java's consumers do not make.
//!
//! A hosted service or access control may allow only Java's requests, so a consumer depends on no other one. A server may refuse such a
//! request, not know it, or never answer it. In each case the consumer goes on with the choice that loses nothing, and warns once.

use std::time::Duration;

use rocketmq_transport::{CallOptions, Stage, TransportErrorKind};

use super::time_limit::until_silence;
use crate::{error::operation::OperationError, protocol::status::StatusClass};

/// The options of such a request.
pub(crate) fn optional_call() -> CallOptions {
    may_stay_unanswered(until_silence())
}

/// Changes `options` so that a missing response does not count as silence. The transport would otherwise retire the connection, and a
/// member would lose its registration with it.
pub(crate) const fn may_stay_unanswered(mut options: CallOptions) -> CallOptions {
    options.suspend = Duration::MAX;
    options
}

/// Whether the server has got a request, and its time has ended without a response.
pub(crate) fn is_unanswered(error: &OperationError) -> bool {
    matches!(error, OperationError::Transport(error)
        if matches!(error.kind(), TransportErrorKind::DeadlineExpired) && error.stage() == Stage::AwaitingResponse)
}

/// Whether a server has refused a request, does not know it, or has not answered it. A server that is busy or unreachable may still serve it.
pub(crate) fn is_unserved(error: &OperationError) -> bool {
    match error {
        OperationError::Answer { code, remark } => {
            !matches!(StatusClass::of(*code, remark), StatusClass::Unavailable | StatusClass::Misdirected)
        }
        OperationError::Unsupported(_) | OperationError::Unreadable { .. } => true,
        error => is_unanswered(error),
    }
}
