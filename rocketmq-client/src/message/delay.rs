//! Delayed delivery.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::properties::{DELAY, TIMER_DELAY_MS, TIMER_DELIVER_MS};

/// The delay before consumers can receive a message.
///
/// 4.x brokers only support delay levels, so a message with [`After`](Self::After) or [`Until`](Self::Until)
/// is [not sent](crate::SendErrorKind::Unsupported) to them. 5.x brokers deliver such messages with a
/// precision of one second, and by default reject delays longer than three days. Hosted 4.x services support
/// them through [`start_deliver_time`](crate::ProducerBuilder::start_deliver_time).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Delay {
    /// One of the broker's delay levels. By default, levels 1 to 18 are 1, 5, 10 and 30 seconds, 1 to 10, 20
    /// and 30 minutes, 1 and 2 hours. Higher levels are treated as the highest level, and 0 means no delay.
    Level(u8),
    /// Deliver this long after the broker stores the message.
    After(Duration),
    /// Deliver at this time, according to the broker's clock.
    Until(SystemTime),
}

impl Delay {
    /// The name and value of the property that carries this delay.
    pub(super) fn property(self) -> (&'static str, String) {
        match self {
            Self::Level(level) => (DELAY, level.to_string()),
            // Brokers refuse a number that is no Java `long`.
            Self::After(delay) if delay > MAX_DELAY => (TIMER_DELAY_MS, u64::MAX.to_string()),
            Self::After(delay) => (TIMER_DELAY_MS, delay.as_millis().to_string()),
            Self::Until(time) => {
                let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
                (TIMER_DELIVER_MS, since_epoch.as_millis().to_string())
            }
        }
    }
}

/// A longer delay could overflow when the broker adds the time, and the message would be delivered at once.
const MAX_DELAY: Duration = Duration::from_millis(1 << 62);
