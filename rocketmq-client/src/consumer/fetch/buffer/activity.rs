//! A queue's activity timestamps and lag, for status reports and idle checks.
//!
//! **Invariant:** the lag compares a consumer offset and an end offset from the same moment. Comparing the
//! current offset with an old end would make a queue that falls behind seem to catch up.

use rocketmq_transport::Peer;
use tokio::time::Instant;

/// The timestamps start out as the time when the queue was added.
#[derive(Debug)]
pub(crate) struct Activity {
    /// When the last pull completed. `None` while a pull is in flight.
    pub(crate) idle_since: Option<Instant>,
    /// When the last pull response arrived.
    pub(crate) responded: Instant,
    /// The server that sent the last response.
    pub(crate) server: Option<Peer>,
    /// The queue's end offset, and when the broker reported it.
    pub(crate) end: Option<(i64, Instant)>,
    lag: Option<MeasuredLag>,
    /// The size of the largest message in the last non-empty response. At least 1.
    pub(super) message_bytes: Option<usize>,
    /// The length of that response, divided by its messages.
    pub(super) pulled_bytes: usize,
    /// When a receiver last took a message.
    pub(crate) begun: Instant,
    /// When the buffer was last empty.
    pub(super) buffered_since: Instant,
}

/// The lag at the time the queue's end was last reported, by a pull or an offset query.
#[derive(Clone, Copy, Debug)]
struct MeasuredLag {
    messages: u64,
    end: i64,
    at: Instant,
}

impl Activity {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            idle_since: Some(now),
            responded: now,
            server: None,
            end: None,
            lag: None,
            message_bytes: None,
            pulled_bytes: 0,
            begun: now,
            buffered_since: now,
        }
    }

    /// Records a response that reported the queue's `end`. `offset` is the current offset to commit.
    pub(super) fn record_response(&mut self, offset: Option<i64>, end: i64, now: Instant) {
        self.responded = now;
        self.end = Some((end, now));
        self.measure_lag(offset, end, now);
    }

    pub(super) fn measure_lag(&mut self, offset: Option<i64>, end: i64, now: Instant) {
        self.lag = offset.map(|offset| MeasuredLag { messages: distance(offset, end), end, at: now });
    }

    /// The lag of a queue that would commit `offset` now.
    pub(super) fn lag(&self, offset: Option<i64>) -> Option<u64> {
        let measured = self.lag?;
        match self.end {
            // The long poll in flight would have returned a newer message, so this end is still current.
            Some((end, _)) if self.idle_since.is_none() && measured.at <= self.responded => {
                Some(distance(offset?, end))
            }
            _ => Some(measured.messages),
        }
    }

    /// The number of messages from `offset` to the last known end.
    pub(super) fn known_backlog(&self, offset: i64) -> Option<u64> {
        Some(distance(offset, self.lag?.end))
    }
}

fn distance(offset: i64, end: i64) -> u64 {
    end.saturating_sub(offset).try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_lag_follows_the_offset_only_while_the_end_is_current() {
        // A response reported the end as 100 when the offset was 10. The offset is now 40.
        for (is_pulling, end_at_offset_20, lag, backlog) in
            [(true, None, 60, 60), (false, None, 90, 60), (true, Some(500), 480, 460), (false, Some(5), 0, 0)]
        {
            let now = Instant::now();
            let mut activity = Activity::new(now);
            assert_eq!(activity.lag(Some(10)), None);
            activity.record_response(Some(10), 100, now);
            if is_pulling {
                activity.idle_since = None;
            }
            if let Some(end) = end_at_offset_20 {
                activity.measure_lag(Some(20), end, now + Duration::from_secs(1));
            }
            assert_eq!((activity.lag(Some(40)), activity.known_backlog(40)), (Some(lag), Some(backlog)));
        }
    }
}
