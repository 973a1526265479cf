//! Requests that a broker holds until it has a message: their options, and what happens after a failure.

use std::time::Duration;

use rocketmq_transport::{CallOptions, Class, RequestDeadline};

use super::{
    error::ReceiveError,
    flow::window::{Buffered, Window},
    status::monitor::SourceMonitor,
};
use crate::{
    cluster::time_limit::{MAX_SILENCE, until_silence},
    runtime::time::Backoff,
};

/// The options of a request for messages that a broker may hold for `suspend`.
pub(super) fn options_with(suspend: Duration) -> CallOptions {
    let mut options = until_silence();
    options.deadline = RequestDeadline::after(suspend + HOLD_INTERVAL + MAX_SILENCE);
    options.class = Class::LongPoll;
    options.suspend = suspend;
    options
}

/// The time in whole milliseconds, as the protocol has it.
pub(super) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Records a failure of `source`, and makes a receiver fail if the consumer cannot go on.
pub(super) fn report_failure<B: Buffered>(error: ReceiveError, source: &SourceMonitor, window: &Window<B>) {
    if source.failed(error.clone()) {
        window.fail(error);
    }
}

/// The pauses after failed requests.
pub(super) const POLL_PAUSES: Backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
/// The longest `poll_time` that the consumer builders accept.
pub(super) const MAX_POLL_TIME: Duration = Duration::from_secs(30);
/// How long after the poll time a broker may respond, because it checks the requests that it holds at intervals.
pub(super) const HOLD_INTERVAL: Duration = Duration::from_secs(5);
/// The first pause. A broker that responds at once that it has no message is asked again after the same time.
pub(super) const MIN_PAUSE: Duration = Duration::from_millis(100);
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(3);
/// The maximum number of messages in a response (`PopMessageProcessor`, `MessageStoreConfig`).
pub(super) const MAX_BATCH: usize = 32;
