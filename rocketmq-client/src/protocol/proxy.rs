//! The responses of Apache's proxy, which reports outages with statuses that are final at a broker.
//!
//! | the proxy's response | cause | read as |
//! |---|---|---|
//! | 3, to a request that it forwards | The broker has only replicas. The proxy has no address for it, and sends the request to its name server. | 14 |
//! | `User:… is not found.` | No broker is running, and the proxy has cached that none knows the user. | 14 |
//! | 13, `expected type is UNSPECIFIED` | No broker of the topic is running, and the proxy has cached that it has no type. | 13, which `status.rs` retries |
//! | `no matched policies.` | As for the user, but it is also the usual denial. | unchanged; `producer/policy/denials.rs` and the consumers allow time for it |
//!
//! [`status`] translates a response where it is read, so that every caller treats these outages like a broker
//! that is not in service. The remark keeps the proxy's text, and adds the causes. The proxy refreshes its
//! caches every 20 s (`ClusterMetadataService`), so the responses outlast the outage by about that time.

use std::sync::Arc;

use rocketmq_transport::{Code, Command};

use super::code;
use crate::message::properties::TRACE_ON;

/// Whether `response` comes from Apache's proxy. The proxy adds `TRACE_ON` to each response that it has
/// processed or forwarded (`AbstractRemotingActivity`), while brokers only add it to send responses. Its own
/// status 3, for a request that it does not serve, lacks the field.
pub(crate) fn is_from_proxy(response: &Command) -> bool {
    response.field(TRACE_ON).is_some()
}

/// A status and its remark.
type Status = (Code, Arc<str>);

/// What the proxy's `code` and `remark` mean as a response to `request`. `None` if they mean what they say.
pub(super) fn status(request: Code, code: Code, remark: &str) -> Option<Status> {
    if code == Code::REQUEST_CODE_NOT_SUPPORTED && FORWARDED.contains(&request) {
        let remark = format!("{NO_MASTER} (its status was {code}: {})", remark.trim());
        return Some((code::SERVICE_NOT_AVAILABLE, remark.into()));
    }
    if lacks_topic_type(code, remark) {
        return Some((code, format!("{remark} ({NO_TYPE})").into()));
    }
    // Each other request follows a route lookup, so the proxy has known the user before. For a lookup, only
    // its caller knows that.
    if request == code::GET_ROUTEINFO_BY_TOPIC { None } else { lost_user(remark) }
}

/// The outage that the proxy's `remark` reports if it has known the user before. `None` for other remarks.
pub(crate) fn lost_user(remark: &str) -> Option<Status> {
    // Authentication says "is not found.", and authorisation "not found.".
    let is_unknown = remark.starts_with("User:") && remark.ends_with(" not found.");
    is_unknown.then(|| (code::SERVICE_NOT_AVAILABLE, format!("{remark} ({NO_USER})").into()))
}

/// Whether `remark` is one that [`lost_user`] has returned.
pub(crate) fn has_lost_user(remark: &str) -> bool {
    remark.contains(NO_USER)
}

/// The outage that the proxy's `remark` reports if it has granted the permission before. `None` for other
/// remarks.
pub(crate) fn lost_permission(remark: &str) -> Option<Status> {
    let has_no_policy = remark.starts_with("User:") && remark.ends_with("no matched policies.");
    has_no_policy.then(|| (code::SERVICE_NOT_AVAILABLE, format!("{remark} ({NO_PERMISSION})").into()))
}

/// Whether the proxy cannot load the topic's message type, or that type is explicitly `UNSPECIFIED`
/// (`DefaultTopicMessageTypeValidator`). A topic without a type counts as `NORMAL`.
pub(super) fn lacks_topic_type(code: Code, remark: &str) -> bool {
    code == code::MESSAGE_ILLEGAL && remark.contains("expected type is UNSPECIFIED")
}

/// Whether the proxy has refused a request from its caches, without asking the broker. Such a response says
/// nothing about the broker's health.
pub(crate) fn is_from_cache(remark: &str) -> bool {
    [NO_TYPE, NO_USER, NO_PERMISSION].iter().any(|causes| remark.contains(causes))
}

/// The requests that the proxy forwards to a broker's master. All kinds of sends are read as
/// `SEND_MESSAGE_V2`.
const FORWARDED: [Code; 11] = [
    code::SEND_MESSAGE_V2,
    code::CONSUMER_SEND_MSG_BACK,
    code::RECALL_MESSAGE,
    code::PULL_MESSAGE,
    code::QUERY_CONSUMER_OFFSET,
    code::UPDATE_CONSUMER_OFFSET,
    code::SEARCH_OFFSET_BY_TIMESTAMP,
    code::GET_MIN_OFFSET,
    code::GET_MAX_OFFSET,
    code::LOCK_BATCH_MQ,
    code::UNLOCK_BATCH_MQ,
];

const NO_MASTER: &str = "the proxy knows no master of the broker";
const NO_TYPE: &str =
    "the proxy knows no type for the topic: the topic's brokers are down, or its type is UNSPECIFIED";
const NO_USER: &str = "the proxy has lost the user: all brokers are down, or the user was deleted";
const NO_PERMISSION: &str =
    "the proxy has lost the permission: all brokers were down, or the permission was revoked";
