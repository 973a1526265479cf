//! The offsets of messages that were handed out and not acked.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// A set of offsets. Adjacent ones are stored as a range, so that an application that never acks needs no memory for each message.
#[derive(Debug)]
pub(super) struct UnackedOffsets {
    /// By their first offset, without the last range.
    earlier: BTreeMap<i64, OffsetRange>,
    /// The one that grows. If messages are acked in order, it is usually the only one.
    last: Option<OffsetRange>,
}

#[derive(Clone, Copy, Debug)]
struct OffsetRange {
    first: i64,
    /// The offset after its last one.
    end: i64,
    began: Instant,
}

impl UnackedOffsets {
    pub(super) const fn new() -> Self {
        Self { earlier: BTreeMap::new(), last: None }
    }

    /// Adds an offset that is higher than all others.
    pub(super) fn push(&mut self, offset: i64, now: Instant) {
        let (is_full, end) = (self.earlier.len() + 1 >= MAX_TIMED_RANGES, offset.saturating_add(1));
        match &mut self.last {
            Some(last) if last.end == offset && (is_full || now - last.began < TIME_RESOLUTION) => {
                last.end = end
            }
            last => {
                let previous = last.replace(OffsetRange { first: offset, end, began: now });
                self.keep(previous);
            }
        }
    }

    /// Removes `offset` if it is in the set.
    pub(super) fn remove(&mut self, offset: i64) {
        let last = self.last.filter(|last| last.first <= offset);
        let below = last.or_else(|| self.earlier.range(..=offset).next_back().map(|(_, range)| *range));
        let Some(range) = below.filter(|range| offset < range.end) else { return };
        let part = |first, end| (first < end).then_some(OffsetRange { first, end, ..range });
        if last.is_some() {
            self.last = part(offset + 1, range.end);
        } else {
            self.earlier.remove(&range.first);
            self.keep(part(offset + 1, range.end));
        }
        self.keep(part(range.first, offset));
    }

    fn keep(&mut self, range: Option<OffsetRange>) {
        self.earlier.extend(range.map(|range| (range.first, range)));
    }

    /// Removes `offset` and all higher ones.
    pub(super) fn truncate(&mut self, offset: i64) {
        self.remove(offset);
        self.last.take_if(|last| last.first >= offset);
        drop(self.earlier.split_off(&offset));
    }

    fn ranges(&self) -> impl Iterator<Item = &OffsetRange> {
        self.earlier.values().chain(&self.last)
    }

    /// The lowest offset.
    pub(super) fn first(&self) -> Option<i64> {
        self.ranges().next().map(|range| range.first)
    }

    /// The highest offset.
    pub(super) fn last(&self) -> Option<i64> {
        self.ranges().last().map(|range| range.end - 1)
    }

    /// About when the lowest offset was added, and never later.
    pub(super) fn first_received(&self) -> Option<Instant> {
        self.ranges().next().map(|range| range.began)
    }

    /// The number of offsets.
    pub(super) fn len(&self) -> u64 {
        self.ranges().map(|range| range.end.abs_diff(range.first)).sum()
    }
}

/// How long a range takes further offsets.
const TIME_RESOLUTION: Duration = Duration::from_secs(1);
/// From this number of ranges on, none is begun only to record a time.
const MAX_TIMED_RANGES: usize = 1_024;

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
            let (mut unacked, mut expected) = (UnackedOffsets::new(), BTreeSet::new());
            let mut next = 0;
            for gap in gaps {
                next += gap;
                unacked.push(next, Instant::now());
                expected.insert(next);
            }
            for offset in removed {
                unacked.remove(offset);
                expected.remove(&offset);
                prop_assert_eq!(unacked.first(), expected.first().copied());
                prop_assert_eq!(unacked.len(), expected.len() as u64);
            }
            unacked.truncate(next / 2);
            prop_assert_eq!(unacked.len(), expected.range(..next / 2).count() as u64);
        }
    }

    #[test]
    fn an_offset_has_the_time_of_its_predecessor_only_within_the_resolution() {
        let (mut unacked, now) = (UnackedOffsets::new(), Instant::now());
        (0..3).for_each(|offset: u32| unacked.push(offset.into(), now + TIME_RESOLUTION * offset / 2));
        unacked.remove(0);
        assert_eq!(unacked.first_received(), Some(now));
        unacked.remove(1);
        assert_eq!(unacked.first_received(), Some(now + TIME_RESOLUTION));
    }

    #[test]
    fn removing_the_offset_after_a_range_does_not_end_the_range() {
        let (mut unacked, now) = (UnackedOffsets::new(), Instant::now());
        unacked.push(0, now);
        unacked.remove(1);
        unacked.push(1, now);
        assert_eq!((unacked.ranges().count(), unacked.len()), (1, 2));
    }

    #[test]
    fn offsets_without_a_gap_take_the_memory_of_one() {
        let mut unacked = UnackedOffsets::new();
        let now = Instant::now();
        (0..100_000).for_each(|offset| unacked.push(offset, now));
        assert_eq!((unacked.ranges().count(), unacked.len()), (1, 100_000));
        (100_000..110_000u32).for_each(|offset| unacked.push(offset.into(), now + TIME_RESOLUTION * offset));
        assert_eq!(unacked.ranges().count(), MAX_TIMED_RANGES);
    }
}
