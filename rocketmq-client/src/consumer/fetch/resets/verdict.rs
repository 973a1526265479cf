//! What a running queue makes of the offset that its broker has stored.
//!
//! A stored offset has no author: it can be a reset, a late commit, or what a restarted broker had saved. So the queue follows it in only two
//! cases, and warns in the others.

/// A stored offset, and what the queue knew when it read that offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence {
    pub(super) stored: i64,
    /// Whether it is the queue's last commit, or the offset that the queue has seen there before.
    pub(super) is_expected: bool,
    /// The offset that the queue would commit.
    pub(super) position: i64,
    /// Whether a move to it would repeat a message.
    pub(super) is_passed: bool,
    /// The offset at which the queue has begun, as long as the broker may hold a pull of the previous owner.
    pub(super) recent_start: Option<i64>,
    /// Whether the queue has begun at a replica, and this is the first answer of the master.
    pub(super) is_first_at_master: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// There is nothing to do.
    Agreed,
    /// The queue goes back to the stored offset.
    Rewind,
    /// The queue goes forward to the offset at which it would have begun with its master.
    CatchUp,
    /// The queue warns of an earlier offset, and goes on.
    IgnoreEarlier,
    /// The queue warns of a later offset, and goes on.
    IgnoreLater,
}

pub(super) fn decide(evidence: Evidence) -> Verdict {
    let Evidence { stored, is_expected, position, is_passed, recent_start, is_first_at_master } = evidence;
    if is_expected || stored == position {
        Verdict::Agreed
    } else if recent_start.is_some_and(|start| stored < start) {
        // The pull of the previous owner may have used up a reset. If this is a late commit instead, messages are only repeated.
        Verdict::Rewind
    } else if is_passed {
        Verdict::IgnoreEarlier
    } else if is_first_at_master {
        // The replica had an outdated copy of the group's offset.
        Verdict::CatchUp
    } else {
        // Nothing proves that anyone has processed the messages before it.
        Verdict::IgnoreLater
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    #[test]
    fn only_an_offset_below_a_recent_start_or_a_later_one_of_a_returning_master_is_followed() {
        // The queue has begun at 10, committed 15, would commit 20, and has handed out the messages before 25.
        for (stored, just_taken, running, begun_at_replica) in [
            (9, Rewind, IgnoreEarlier, IgnoreEarlier),
            (10, IgnoreEarlier, IgnoreEarlier, IgnoreEarlier),
            (15, Agreed, Agreed, Agreed),
            (19, IgnoreEarlier, IgnoreEarlier, IgnoreEarlier),
            (20, Agreed, Agreed, Agreed),
            (24, IgnoreEarlier, IgnoreEarlier, IgnoreEarlier),
            (25, IgnoreLater, IgnoreLater, CatchUp),
        ] {
            let verdict = |recent_start, is_first_at_master| {
                let (is_expected, is_passed) = (stored == 15, stored < 25);
                decide(Evidence {
                    stored,
                    is_expected,
                    position: 20,
                    is_passed,
                    recent_start,
                    is_first_at_master,
                })
            };
            let verdicts = [verdict(Some(10), false), verdict(None, false), verdict(None, true)];
            assert_eq!(verdicts, [just_taken, running, begun_at_replica], "{stored}");
        }
    }
}
