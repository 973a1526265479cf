//! The offsets of messages that were handed out and not acked.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// A set of offsets. Adjacent ones are stored as a range, so that an application that never acks needs no memory for each message.
#[derive(Debug)]
pub(super) struct UnackedOffsets {
    /// The first offset of each range, the offset after its last one, and when it began.
    ranges: BTreeMap<i64, (i64, Instant)>,
}

impl UnackedOffsets {
    pub(super) const fn new() -> Self {
        Self { ranges: BTreeMap::new() }
    }

    /// Adds an offset that is higher than all others.
    pub(super) fn push(&mut self, offset: i64, now: Instant) {
        let is_full = self.ranges.len() >= MAX_TIMED_RANGES;
        let continues =
            |&(end, began): &(i64, Instant)| end == offset && (is_full || now - began < TIME_RESOLUTION);
        let next = offset.saturating_add(1);
        match self.ranges.last_entry() {
            Some(mut last) if continues(last.get()) => last.get_mut().0 = next,
            _ => drop(self.ranges.insert(offset, (next, now))),
        }
    }

    /// Removes `offset` if it is in the set.
    pub(super) fn remove(&mut self, offset: i64) {
        let below = self.ranges.range(..=offset).next_back();
        let Some((&first, &(end, began))) = below.filter(|(_, (end, _))| offset < *end) else { return };
        self.ranges.remove(&first);
        for (first, end) in [(first, offset), (offset + 1, end)] {
            if first < end {
                self.ranges.insert(first, (end, began));
            }
        }
    }

    /// Removes `offset` and all higher ones.
    pub(super) fn truncate(&mut self, offset: i64) {
        self.remove(offset);
        drop(self.ranges.split_off(&offset));
    }

    /// The lowest offset.
    pub(super) fn first(&self) -> Option<i64> {
        self.ranges.first_key_value().map(|(first, _)| *first)
    }

    /// The highest offset.
    pub(super) fn last(&self) -> Option<i64> {
        self.ranges.last_key_value().map(|(_, (end, _))| end - 1)
    }

    /// About when the lowest offset was added, and never later.
    pub(super) fn first_received(&self) -> Option<Instant> {
        self.ranges.first_key_value().map(|(_, (_, began))| *began)
    }

    /// The number of offsets.
    pub(super) fn len(&self) -> u64 {
        self.ranges.iter().map(|(first, (end, _))| end.abs_diff(*first)).sum()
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
        }
    }

    #[test]
    fn offsets_without_a_gap_take_the_memory_of_one() {
        let mut unacked = UnackedOffsets::new();
        let now = Instant::now();
        (0..100_000).for_each(|offset| unacked.push(offset, now));
        assert_eq!((unacked.ranges.len(), unacked.len()), (1, 100_000));
        (100_000..110_000u32).for_each(|offset| unacked.push(offset.into(), now + TIME_RESOLUTION * offset));
        assert_eq!(unacked.ranges.len(), MAX_TIMED_RANGES);
    }
}
