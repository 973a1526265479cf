//! Rate-limiting the log lines for failures that recur as long as their cause lasts.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::runtime::sync::Mutex;

/// The brokers whose failures were logged within the last [`INTERVAL`].
#[derive(Debug, Default)]
pub(super) struct LoggedBrokers(Mutex<BTreeMap<Box<str>, Instant>>);

impl LoggedBrokers {
    /// Whether to log a failure at `broker`. Returns true at most once per [`INTERVAL`].
    pub(super) fn is_due(&self, broker: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|_, written| now.saturating_duration_since(*written) < INTERVAL);
        let is_due = !logged.contains_key(broker);
        if is_due {
            logged.insert(broker.into(), now);
        }
        is_due
    }
}

const INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_gets_a_line_a_minute_and_is_forgotten_after_it() {
        let brokers = LoggedBrokers::default();
        let start = Instant::now();
        let due = |broker, seconds| brokers.is_due(broker, start + Duration::from_secs(seconds));
        assert_eq!([due("a", 0), due("a", 59), due("b", 59), due("a", 60)], [true, false, true, true]);
        assert!(due("c", 1_000));
        assert_eq!(brokers.0.lock().len(), 1);
    }
}
