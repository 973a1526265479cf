//! A set of offsets.

use std::{collections::BTreeMap, ops::Range};

/// Adjacent offsets are stored as a range, so that an application that never acks needs no memory for each message.
#[derive(Debug, Default)]
pub(super) struct OffsetSet {
    /// The end of each range by its start, without the last range.
    earlier: BTreeMap<i64, i64>,
    /// The range that grows. If messages are finished in order, it is usually the only one.
    last: Range<i64>,
}

impl OffsetSet {
    /// Adds an offset that is higher than all others.
    pub(super) fn push(&mut self, offset: i64) {
        if self.last.end != offset {
            let previous = std::mem::replace(&mut self.last, offset..offset);
            self.keep(previous);
        }
        self.last.end = offset.saturating_add(1);
    }

    /// Removes `offset` if it is in the set.
    pub(super) fn remove(&mut self, offset: i64) {
        if self.last.contains(&offset) {
            let start = std::mem::replace(&mut self.last.start, offset + 1);
            self.keep(start..offset);
        } else if let Some((&start, &end)) = self.earlier.range(..=offset).next_back()
            && offset < end
        {
            self.earlier.remove(&start);
            self.keep(start..offset);
            self.keep(offset + 1..end);
        }
    }

    fn keep(&mut self, range: Range<i64>) {
        if !range.is_empty() {
            self.earlier.insert(range.start, range.end);
        }
    }

    /// Removes `offset` and all higher ones.
    pub(super) fn truncate(&mut self, offset: i64) {
        self.remove(offset);
        if self.last.start >= offset {
            self.last = 0..0;
        }
        drop(self.earlier.split_off(&offset));
    }

    fn ranges(&self) -> impl DoubleEndedIterator<Item = Range<i64>> {
        let last = Some(self.last.clone()).filter(|last| !last.is_empty());
        self.earlier.iter().map(|(start, end)| *start..*end).chain(last)
    }

    pub(super) fn first(&self) -> Option<i64> {
        self.ranges().next().map(|range| range.start)
    }

    pub(super) fn last(&self) -> Option<i64> {
        self.ranges().next_back().map(|range| range.end - 1)
    }

    pub(super) fn len(&self) -> u64 {
        self.ranges().map(|range| range.end.abs_diff(range.start)).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn offsets_are_removed_in_any_order(
            gaps in prop::collection::vec(1..3i64, 1..60),
            removed in prop::collection::vec(0..100i64, 0..100),
        ) {
            let (mut set, mut expected) = (OffsetSet::default(), BTreeSet::new());
            let mut next = 0;
            for gap in gaps {
                next += gap;
                set.push(next);
                expected.insert(next);
            }
            for offset in removed {
                set.remove(offset);
                expected.remove(&offset);
                prop_assert_eq!((set.first(), set.last()), (expected.first().copied(), expected.last().copied()));
                prop_assert_eq!(set.len(), expected.len() as u64);
            }
            set.truncate(next / 2);
            prop_assert_eq!(set.len(), expected.range(..next / 2).count() as u64);
        }
    }

    #[test]
    fn offsets_without_a_gap_take_the_memory_of_one() {
        let mut set = OffsetSet::default();
        for offset in 0..100_000 {
            set.remove(offset);
            set.push(offset);
        }
        assert_eq!((set.ranges().count(), set.len()), (1, 100_000));
    }
}
