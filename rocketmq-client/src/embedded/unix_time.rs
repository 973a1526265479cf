//! The clock of the brokers.

use crate::runtime::system::unix_time;

/// The time for timestamps, in milliseconds since the Unix epoch.
pub(super) fn now_ms() -> i64 {
    let since_epoch = unix_time();
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
}
