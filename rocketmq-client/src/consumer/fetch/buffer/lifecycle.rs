//! A queue's hand-over phase, and the count of entries in progress that a hand-over waits for.
//!
//! **Invariant:** a released or lost queue never becomes active again, because another member may already be
//! consuming it. Entries stay in progress across seeks and phase changes.

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    phase: Phase,
    in_progress: u64,
    finished: u64,
    last_progress: Option<Instant>,
}

/// The steps by which a consumer gives up a queue.
///
/// ```text
/// Active ──unassigned, or closed──▶ Draining ──finished, or timed out──▶ Released
///    └─────────────────────────────────┴──another member may own it────▶ Lost
/// ```
///
/// A draining queue becomes active again if a rebalance assigns it back. A released queue is committed, then
/// removed and unlocked. A lost queue is only removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    #[default]
    Active,
    /// Nothing is pulled. Only messages below the highest delivered offset stay buffered, because the
    /// committed offset cannot pass finished messages until these gaps are filled.
    Draining,
    /// No more messages are delivered.
    Released,
    /// No more messages are delivered, and nothing is committed, because a commit could rewind the next
    /// owner.
    Lost,
}

impl Lifecycle {
    pub(super) const fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) const fn in_progress(&self) -> u64 {
        self.in_progress
    }

    /// The number of entries that have finished.
    pub(crate) const fn finished(&self) -> u64 {
        self.finished
    }

    /// When an entry last finished while the queue was draining.
    pub(crate) const fn last_progress(&self) -> Option<Instant> {
        self.last_progress
    }

    /// Advances to `phase`. Returns false if the queue has already reached or passed it.
    pub(super) fn advance(&mut self, phase: Phase) -> bool {
        if phase <= self.phase {
            return false;
        }
        self.phase = phase;
        true
    }

    /// Makes a draining queue active again. Returns false for any other queue.
    pub(super) fn reactivate(&mut self) -> bool {
        if self.phase != Phase::Draining {
            return false;
        }
        self.phase = Phase::Active;
        true
    }

    pub(super) const fn begin(&mut self) {
        self.in_progress += 1;
    }

    pub(super) fn count_finished(&mut self) {
        self.finished += 1;
        // Only a hand-over needs the time, and reading the clock is costly.
        if self.phase == Phase::Draining {
            self.last_progress = Some(Instant::now());
        }
    }

    /// Records that an entry is no longer in progress, whatever its outcome. Returns true if it was the last
    /// entry that a hand-over was waiting for.
    pub(super) fn end(&mut self) -> bool {
        self.in_progress -= 1;
        self.phase != Phase::Active && self.in_progress == 0
    }
}

#[cfg(test)]
mod tests {
    use super::{Phase::*, *};

    fn at(phase: Phase) -> Lifecycle {
        Lifecycle { phase, ..Lifecycle::default() }
    }

    #[test]
    fn only_a_draining_queue_goes_back() {
        for (from, advanced, reactivated) in [
            (Active, [Active, Draining, Released, Lost], Active),
            (Draining, [Draining, Draining, Released, Lost], Active),
            (Released, [Released, Released, Released, Lost], Released),
            (Lost, [Lost, Lost, Lost, Lost], Lost),
        ] {
            for (to, expected) in [Active, Draining, Released, Lost].into_iter().zip(advanced) {
                let mut queue = at(from);
                assert_eq!((queue.advance(to), queue.phase()), (expected != from, expected), "{from:?}");
            }
            let mut queue = at(from);
            assert_eq!((queue.reactivate(), queue.phase()), (reactivated != from, reactivated), "{from:?}");
        }
    }

    #[test]
    fn only_the_last_entry_of_a_queue_that_is_given_up_ends_a_wait() {
        for (phase, is_awaited) in [(Active, false), (Draining, true), (Released, true), (Lost, true)] {
            let mut queue = at(phase);
            queue.begin();
            queue.begin();
            assert_eq!(queue.in_progress(), 2);
            assert_eq!([queue.end(), queue.end()], [false, is_awaited], "{phase:?}");
        }
    }
}
