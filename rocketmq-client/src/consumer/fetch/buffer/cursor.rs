//! Where the next pull of a queue begins.
//!
//! **Invariant:** only a pull of the current epoch moves the cursor. A seek or a hand-over begins a new
//! epoch, so a response that was on its way has no effect.

use crate::consumer::offsets::position::QueuePosition;

#[derive(Debug, Default)]
pub(crate) struct PullCursor {
    epoch: Epoch,
    seek_epoch: Epoch,
    next: PullStart,
    /// Whether the pulls have ended, because the queue does not have the offset.
    has_failed: bool,
}

/// The time between two interruptions of the pulls, such as seeks. Later epochs have higher numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Epoch(u64);

/// Where pulls begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PullStart {
    /// Where the group is.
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

    /// The epoch that began with the last seek. Outcomes of messages from earlier epochs no longer count.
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

    /// The same, but `None` if `epoch` has ended.
    pub(crate) fn next_offset_in(&self, epoch: Epoch) -> Option<i64> {
        if self.epoch == epoch { self.next_offset() } else { None }
    }

    /// Sets the offset of the next pull. Returns false if `epoch` has ended.
    pub(crate) fn begin_at(&mut self, epoch: Epoch, offset: i64) -> bool {
        if self.epoch != epoch {
            // The queue has moved since the caller asked the broker, so `offset` is stale.
            return false;
        }
        self.next = PullStart::At(QueuePosition::Offset(offset));
        true
    }

    /// Allows no further pull, unless `epoch` has ended. Returns the offset at which the pulls have failed.
    pub(super) fn fail(&mut self, epoch: Epoch) -> Option<i64> {
        let offset = self.next_offset_in(epoch)?;
        self.has_failed = true;
        Some(offset)
    }

    /// Begins a new epoch at the same position.
    pub(super) const fn interrupt(&mut self) {
        self.epoch = self.epoch.next();
    }

    /// Begins a new epoch at `offset`. Unlike after a seek, the messages pulled so far still count.
    pub(super) const fn continue_at(&mut self, offset: i64) {
        self.interrupt();
        self.next = PullStart::At(QueuePosition::Offset(offset));
    }

    /// Begins a new epoch, because the buffer has dropped its entries from `first_dropped` on, if it had any.
    pub(super) fn rewind(&mut self, first_dropped: Option<i64>) {
        // The entry of a failure may be among the dropped ones. The next pull finds the failure again.
        self.has_failed = false;
        match (first_dropped, self.next_offset()) {
            // The pulls may have gone further back already, for a deferred key.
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

    /// Each change of a cursor at 10: its next offset, whether it is a seek, and whether it ends a failure.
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
