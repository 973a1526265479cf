//! Decides whether to wait for, withdraw or hedge a slow attempt. `send/live.rs` calls this pure function at
//! intervals and acts on the verdict.

use std::time::Duration;

/// The state of a send's latest attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overdue {
    pub(crate) progress: Progress,
    /// The time since the attempt started.
    pub(crate) waited: Duration,
    /// Whether another attempt is allowed, and could go to a broker that is not known to be just as slow.
    pub(crate) has_faster_broker: bool,
}

/// How far an attempt has progressed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Progress {
    /// No byte has been written.
    Queued {
        /// How long the request has waited for the connection's writer.
        in_stage: Duration,
        /// The age at which the attempt moves to a faster broker.
        start_within: Duration,
        /// The age at which the attempt gives way to newer requests (load shedding).
        patience: Duration,
    },
    /// The broker may have the message.
    Started {
        /// The age at which the attempt may be hedged. If it must not be, this lasts until the deadline.
        alone: Duration,
        /// The time since the socket last accepted some of its bytes.
        quiet: Duration,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Decide again after this time.
    Wait(Duration),
    /// Withdraw the attempt, and start a new one at the faster broker.
    Withdraw,
    /// Withdraw the attempt, so that newer sends go first.
    GiveWay,
    /// Keep the attempt running, and send a hedged request to the faster broker.
    Hedge,
}

impl Overdue {
    pub(crate) fn verdict(&self) -> Verdict {
        let interval = review_interval(self.waited);
        let (verdict, due_in) = match self.progress {
            // The time was spent dialling or signing, and the writer has not had a chance to run yet.
            Progress::Queued { in_stage, .. } if in_stage < interval => return Verdict::Wait(interval),
            Progress::Queued { start_within, patience, .. }
                if self.has_faster_broker && start_within <= patience =>
            {
                (Verdict::Withdraw, start_within.saturating_sub(self.waited))
            }
            Progress::Queued { patience, .. } => (Verdict::GiveWay, patience.saturating_sub(self.waited)),
            Progress::Started { alone, quiet } => {
                // A hedged request would compete with a write in progress. After the write, give the broker
                // time to respond.
                let due_in = alone.saturating_sub(self.waited).max((alone / 4).saturating_sub(quiet));
                (if self.has_faster_broker { Verdict::Hedge } else { Verdict::Wait(interval) }, due_in)
            }
        };
        if due_in.is_zero() { verdict } else { Verdict::Wait(due_in.min(interval)) }
    }
}

/// The time until the next review of an attempt that has `waited` this long. The interval grows with the
/// wait, so the second half of any budget contains about a dozen reviews.
pub(crate) fn review_interval(waited: Duration) -> Duration {
    (waited / 16).max(Duration::from_millis(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_of_an_attempt_has_its_verdict() {
        use Verdict::{GiveWay, Hedge, Wait, Withdraw};
        let ms = Duration::from_millis;
        let queued = |in_stage| Progress::Queued {
            in_stage: ms(in_stage),
            start_within: ms(1_500),
            patience: ms(2_450),
        };
        let started = |quiet| Progress::Started { alone: ms(2_000), quiet: ms(quiet) };
        for (case, progress, waited, has_faster_broker, expected) in [
            ("just queued", queued(1), 1_600, true, Wait(ms(100))),
            ("queued for one interval", queued(100), 1_600, true, Withdraw),
            ("too early to move", queued(800), 800, true, Wait(ms(50))),
            ("one full link", queued(1_500), 1_600, true, Withdraw),
            ("all links are full", queued(1_500), 1_600, false, Wait(ms(100))),
            ("the answer would still be in time", queued(1_500), 2_440, false, Wait(ms(10))),
            ("it would be late", queued(1_500), 2_450, false, GiveWay),
            ("its own time", started(1_990), 1_990, true, Wait(ms(10))),
            ("one slow broker", started(2_000), 2_000, true, Hedge),
            ("all brokers are slow", started(2_000), 2_000, false, Wait(ms(125))),
            ("written after a stall", started(480), 2_400, true, Wait(ms(20))),
            ("still being written", started(0), 2_400, true, Wait(ms(150))),
        ] {
            let overdue = Overdue { progress, waited: ms(waited), has_faster_broker };
            assert_eq!(overdue.verdict(), expected, "{case}");
        }
    }
}
