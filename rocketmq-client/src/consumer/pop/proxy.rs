//! The error for Apache's proxy, which does not serve POP.

use rocketmq_transport::{Code, Peer};

use super::settle::Settler;
use crate::{
    consumer::{error::ReceiveError, status::monitor::SourceMonitor},
    error::operation::OperationError,
    protocol::status::StatusClass,
};

/// The error of a failed POP request to `peer`.
///
/// The proxy parses the request as a pull, and responds with the message of the resulting exception. Before
/// Java 15 that message is empty, so the remark cannot identify the proxy.
pub(super) fn pop_error(
    settler: &Settler,
    source: &SourceMonitor,
    peer: &Peer,
    error: OperationError,
) -> ReceiveError {
    let is_exception = matches!(&error, OperationError::Answer { code: Code::SYSTEM_ERROR, remark }
        if StatusClass::of(Code::SYSTEM_ERROR, remark) == StatusClass::Unknown);
    if is_exception && settler.routes.is_proxied(&settler.topic) {
        ReceiveError::Proxy { peer: peer.clone() }
    } else {
        ReceiveError::at(&source.broker, error)
    }
}
