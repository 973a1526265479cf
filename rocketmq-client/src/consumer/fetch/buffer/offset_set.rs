//! A set of offsets.

use std::{collections::BTreeMap, ops::Range};

/// Adjacent offsets are stored as ranges, so memory does not grow per message if the application never acks.
#[derive(Debug, Default)]
pub(crate) struct OffsetSet {
    /// All ranges except the last, keyed by their start.
    earlier: BTreeMap<i64, RangeEnd>,
    /// The range that grows. If messages are finished in order, it is usually the only one.
    last: Range<i64>,
    /// How many offsets were added up to the end of the last range.
    added: u64,
}

#[derive(Clone, Copy, Debug)]
struct RangeEnd {
    offset: i64,
    /// How many offsets were added below `offset`.
    added: u64,
}

impl OffsetSet {
    /// Adds an offset that is not in the set.
    pub(super) fn insert(&mut self, offset: i64) {
        if offset < self.last.end {
            return self.keep(offset..offset + 1, self.added);
        } else if self.last.end != offset {
            let previous = std::mem::replace(&mut self.last, offset..offset);
            self.keep(previous, self.added);
        }
        self.last.end = offset.saturating_add(1);
        self.added += 1;
    }

    /// Removes `offset` if it is in the set.
    pub(super) fn remove(&mut self, offset: i64) {
        if self.last.contains(&offset) {
            let start = std::mem::replace(&mut self.last.start, offset + 1);
            self.keep(start..offset, self.added.saturating_sub(self.last.end.abs_diff(offset)));
        } else if let Some((&start, &end)) = self.earlier.range(..=offset).next_back()
            && offset < end.offset
        {
            self.earlier.remove(&start);
            self.keep(start..offset, end.added.saturating_sub(end.offset.abs_diff(offset)));
            self.keep(offset + 1..end.offset, end.added);
        }
    }

    fn keep(&mut self, range: Range<i64>, added: u64) {
        if !range.is_empty() {
            self.earlier.insert(range.start, RangeEnd { offset: range.end, added });
        }
    }

    /// Removes `offset` and all higher offsets, as if they had never been added. The caller must not have
    /// removed a higher offset before.
    pub(super) fn truncate(&mut self, offset: i64) {
        let before = self.len();
        self.remove(offset);
        if self.last.start >= offset {
            self.last = offset..offset;
        }
        drop(self.earlier.split_off(&offset));
        self.added = self.added.saturating_sub(before - self.len());
    }

    fn ranges(&self) -> impl DoubleEndedIterator<Item = Range<i64>> {
        let last = Some(self.last.clone()).filter(|last| !last.is_empty());
        self.earlier.iter().map(|(start, end)| *start..end.offset).chain(last)
    }

    pub(crate) fn first(&self) -> Option<i64> {
        self.ranges().next().map(|range| range.start)
    }

    pub(crate) fn last(&self) -> Option<i64> {
        self.ranges().next_back().map(|range| range.end - 1)
    }

    pub(crate) fn len(&self) -> u64 {
        self.ranges().map(|range| range.end.abs_diff(range.start)).sum()
    }

    /// How many of the offsets are lower than `end`.
    pub(super) fn len_below(&self, end: i64) -> u64 {
        self.ranges().map(|range| range.end.min(end).abs_diff(range.start.min(end))).sum()
    }

    /// How many offsets above the first were removed. Exact only if the offsets from the first on were added
    /// in ascending order.
    pub(super) fn removed_after_first(&self) -> u64 {
        let Some((start, end)) = self.earlier.first_key_value() else { return 0 };
        (self.added.saturating_sub(end.added) + end.offset.abs_diff(*start)).saturating_sub(self.len())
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
            let mut set = OffsetSet::default();
            let mut expected = BTreeSet::new();
            let mut next = 0;
            for gap in gaps {
                next += gap;
                set.insert(next);
                expected.insert(next);
            }
            let added = expected.clone();
            for offset in removed {
                set.remove(offset);
                expected.remove(&offset);
                prop_assert_eq!((set.first(), set.last()), (expected.first().copied(), expected.last().copied()));
                prop_assert_eq!(set.len(), expected.len() as u64);
                let passed = expected.first().map_or(0, |first| added.range(first..).count() - expected.len());
                prop_assert_eq!(set.removed_after_first(), passed as u64);
                prop_assert_eq!(set.len_below(offset), expected.range(..offset).count() as u64);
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
            set.insert(offset);
        }
        assert_eq!((set.ranges().count(), set.len()), (1, 100_000));
    }

    #[test]
    fn an_offset_can_be_added_below_the_others() {
        let mut set = OffsetSet::default();
        [8, 9, 3].into_iter().for_each(|offset| set.insert(offset));
        assert_eq!((set.first(), set.len()), (Some(3), 3));
    }

    #[test]
    fn offsets_that_are_taken_back_do_not_count_as_removed() {
        let mut set = OffsetSet::default();
        (0..10).for_each(|offset| set.insert(offset));
        [1, 3].into_iter().for_each(|offset| set.remove(offset));
        set.truncate(6);
        assert_eq!((set.len(), set.removed_after_first()), (4, 2));
    }
}
