//! The position of a queue's next pull. The puller advances it, and seeks, resets and hand-overs interrupt
//! it.
//!
//! **Invariant:** only a pull from the current epoch advances the cursor. A seek or a hand-over starts a new
//! epoch, so a response that was already in flight has no effect.

use crate::consumer::offsets::position::QueuePosition;

#[derive(Debug, Default)]
pub(crate) struct PullCursor {
    epoch: Epoch,
    seek_epoch: Epoch,
    next: PullStart,
    /// Whether pulling has stopped because the offset is out of range.
    has_failed: bool,
}

/// A counter that increases whenever a queue's pulls are interrupted, for example by a seek.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Epoch(u64);

/// Where pulls begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PullStart {
    /// At the group's committed offset, which has yet to be looked up.
    #[default]
    Committed,
    At(QueuePosition),
}

impl PullCursor {
    /// The cursor that replaces this one after a seek to `position`.
    pub(super) const fn after_seek(&self, position: QueuePosition) -> Self {
        let epoch = self.epoch.next();
        Self { epoch, seek_epoch: epoch, next: PullStart::At(position), has_failed: false }
    }

    pub(crate) const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The epoch started by the last seek. Outcomes of messages from earlier epochs are ignored.
    pub(crate) const fn seek_epoch(&self) -> Epoch {
        self.seek_epoch
    }

    /// Where the next pull begins. `None` after a [failure](Self::fail).
    pub(super) const fn next_pull(&self) -> Option<(Epoch, PullStart)> {
        if self.has_failed { None } else { Some((self.epoch, self.next)) }
    }

    /// The offset of the next pull, if it is known.
    pub(crate) const fn next_offset(&self) -> Option<i64> {
        match self.next {
            PullStart::At(QueuePosition::Offset(offset)) => Some(offset),
            PullStart::At(_) | PullStart::Committed => None,
        }
    }

    /// Like [`next_offset`](Self::next_offset), but `None` if `epoch` is stale.
    pub(crate) fn next_offset_in(&self, epoch: Epoch) -> Option<i64> {
        if self.epoch == epoch { self.next_offset() } else { None }
    }

    /// Sets the offset of the next pull. Returns false if `epoch` is stale.
    pub(crate) fn begin_at(&mut self, epoch: Epoch, offset: i64) -> bool {
        if self.epoch != epoch {
            // The queue was interrupted after the caller queried the broker, so `offset` is stale.
            return false;
        }
        self.next = PullStart::At(QueuePosition::Offset(offset));
        true
    }

    /// Stops further pulls, unless `epoch` is stale. Returns the offset at which pulling failed.
    pub(super) fn fail(&mut self, epoch: Epoch) -> Option<i64> {
        let offset = self.next_offset_in(epoch)?;
        self.has_failed = true;
        Some(offset)
    }

    /// Begins a new epoch at the same position.
    pub(super) const fn interrupt(&mut self) {
        self.epoch = self.epoch.next();
    }

    /// Starts a new epoch at `offset`. Unlike a seek, this keeps the messages pulled so far valid.
    pub(super) const fn continue_at(&mut self, offset: i64) {
        self.interrupt();
        self.next = PullStart::At(QueuePosition::Offset(offset));
    }

    /// Starts a new epoch after the buffer was truncated, so that the entries from `first_dropped` on are
    /// pulled again.
    pub(super) fn rewind(&mut self, first_dropped: Option<i64>) {
        // A failure entry may have been dropped too. The next pull will detect the failure again.
        self.has_failed = false;
        match (first_dropped, self.next_offset()) {
            // The cursor may already have been rewound further, for a deferred key.
            (Some(first), Some(next)) => self.continue_at(first.min(next)),
            (Some(first), None) => self.continue_at(first),
            (None, _) => self.interrupt(),
        }
    }
}

impl Epoch {
    const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut PullCursor);

    /// Each change to a cursor at offset 10, with the resulting offset, whether the change is a seek, and
    /// whether it clears a failure.
    const CHANGES: [(Change, Option<i64>, bool, bool); 7] = [
        (PullCursor::interrupt, Some(10), false, false),
        (|cursor| *cursor = cursor.after_seek(QueuePosition::Offset(3)), Some(3), true, true),
        (|cursor| *cursor = cursor.after_seek(QueuePosition::Latest), None, true, true),
        (|cursor| cursor.continue_at(20), Some(20), false, false),
        (|cursor| cursor.rewind(Some(7)), Some(7), false, true),
        (|cursor| cursor.rewind(Some(12)), Some(10), false, true),
        (|cursor| cursor.rewind(None), Some(10), false, true),
    ];

    fn at_ten() -> PullCursor {
        let mut cursor = PullCursor::default();
        assert!(cursor.begin_at(cursor.epoch(), 10));
        cursor
    }

    #[test]
    fn a_pull_from_before_any_change_has_no_effect() {
        for (row, (change, next, is_seek, _)) in CHANGES.into_iter().enumerate() {
            let mut cursor = at_ten();
            let old = cursor.epoch();
            change(&mut cursor);
            assert_eq!((cursor.begin_at(old, 50), cursor.fail(old)), (false, None), "row {row}");
            assert_eq!(cursor.next_offset_in(cursor.epoch()), next, "row {row}");
            assert_eq!(cursor.seek_epoch() > old, is_seek, "row {row}");
            assert!(cursor.next_pull().is_some(), "row {row}");
        }
    }

    #[test]
    fn a_failure_lasts_until_a_seek_or_a_rewind() {
        for (row, (change, _, _, ends_failure)) in CHANGES.into_iter().enumerate() {
            let mut cursor = at_ten();
            assert_eq!((cursor.fail(cursor.epoch()), cursor.next_pull()), (Some(10), None));
            change(&mut cursor);
            assert_eq!(cursor.next_pull().is_some(), ends_failure, "row {row}");
        }
    }
}
