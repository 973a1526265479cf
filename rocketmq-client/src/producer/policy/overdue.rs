//! The decision about an attempt that takes long. Pure.

use std::time::Duration;

use super::plan::{MIN_REMAINING, is_worth_starting};

/// What is known of the latest attempt of a send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overdue {
    pub(crate) progress: Progress,
    /// The time since it began.
    pub(crate) waited: Duration,
    /// The time since it was queued, since its first byte has left, or since its last one has.
    pub(crate) in_stage: Duration,
    /// The time until the deadline of the send.
    pub(crate) remaining: Duration,
    /// Whether a further attempt is allowed, and a broker for it is not known to be just as slow.
    pub(crate) has_faster_broker: bool,
}

/// How far an attempt has come.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Progress {
    /// No byte has left.
    Queued {
        /// How long a response takes after the write. `None` if the broker does not respond at present.
        response_time: Option<Duration>,
    },
    /// The broker may have the message.
    Started {
        /// How long the attempt runs alone, by its plan.
        alone: Duration,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Decide again after this time.
    Wait(Duration),
    /// Take the attempt back, and begin another one.
    Withdraw,
    /// Begin a further attempt beside it.
    Hedge,
}

impl Overdue {
    pub(crate) fn verdict(&self) -> Verdict {
        let interval = review_interval(self.waited);
        let may_leave = self.has_faster_broker && is_worth_starting(self.remaining);
        match self.progress {
            // The time went into its dial or its signature, and the writer has not had its turn yet.
            Progress::Queued { .. } if self.in_stage < interval => Verdict::Wait(interval),
            Progress::Queued { .. } if may_leave => Verdict::Withdraw,
            // At another broker it would only wait at the end of a queue that is just as long.
            Progress::Queued { response_time: None } => Verdict::Wait(interval),
            Progress::Queued { response_time: Some(response_time) } => {
                // A full link would carry only requests that are about to expire, and none would be confirmed. So a
                // request whose answer would come too late gives its place to younger ones, and queues again behind them.
                match self.remaining.saturating_sub(response_time + response_time / 4 + MIN_REMAINING) {
                    Duration::ZERO => Verdict::Withdraw,
                    spare => Verdict::Wait(spare.min(interval)),
                }
            }
            Progress::Started { alone } => {
                // If the client has held the request up, as during a stall, the broker still gets a part of that time.
                match alone.saturating_sub(self.waited).max((alone / 4).saturating_sub(self.in_stage)) {
                    Duration::ZERO if may_leave => Verdict::Hedge,
                    Duration::ZERO => Verdict::Wait(interval),
                    early => Verdict::Wait(early.min(interval)),
                }
            }
        }
    }
}

/// The time between two decisions about an attempt that has `waited`. With any budget, its second half has about a
/// dozen.
pub(crate) fn review_interval(waited: Duration) -> Duration {
    (waited / 16).max(Duration::from_millis(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_of_an_attempt_has_its_verdict() {
        use Verdict::{Hedge, Wait, Withdraw};
        let ms = Duration::from_millis;
        let queued = |response_time: Option<u64>| {
            (Progress::Queued { response_time: response_time.map(ms) }, ms(1_500))
        };
        let started = |in_stage| (Progress::Started { alone: ms(2_000) }, ms(in_stage));
        for (case, (progress, in_stage), waited, has_faster_broker, expected) in [
            ("just queued", (queued(None).0, ms(1)), 1_600, true, Wait(ms(100))),
            ("one full link", queued(Some(400)), 1_600, true, Withdraw),
            ("all links are full", queued(Some(400)), 1_600, false, Wait(ms(100))),
            ("the answer would still be in time", queued(Some(400)), 2_440, false, Wait(ms(10))),
            ("it would be late", queued(Some(400)), 2_450, false, Withdraw),
            ("nothing moves", queued(None), 2_880, false, Wait(ms(180))),
            ("its own time", started(1_990), 1_990, true, Wait(ms(10))),
            ("one slow broker", started(2_000), 2_000, true, Hedge),
            ("all brokers are slow", started(2_000), 2_000, false, Wait(ms(125))),
            ("written after a stall", started(480), 2_400, true, Wait(ms(20))),
            ("no time for another attempt", started(2_960), 2_960, true, Wait(ms(185))),
        ] {
            let overdue = Overdue {
                progress,
                in_stage,
                waited: ms(waited),
                remaining: ms(3_000 - waited),
                has_faster_broker,
            };
            assert_eq!(overdue.verdict(), expected, "{case}");
        }
    }
}
