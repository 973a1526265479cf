//! A map by opaque.

use std::mem;

use rustc_hash::FxHashMap;

/// A map for opaques that are issued in ascending order and mostly removed soon.
///
/// Recent values are in a ring, indexed by the low bits of their opaque: no hashing, and neighbours in time
/// are neighbours in memory. A value whose slot is needed by a newer one moves to a hash map, so that
/// long-lived values do not slow down the others.
#[derive(Debug)]
pub(super) struct OpaqueMap<T> {
    /// The first opaque that is issued.
    first: i32,
    /// The largest distance of an inserted opaque from the first one. Opaques beyond it cannot be present.
    furthest: Option<u32>,
    /// Its length is a power of two, or 0.
    ring: Vec<Option<(i32, T)>>,
    in_ring: usize,
    /// Values evicted from the ring. This crate issues the keys, so the hash need not resist crafted
    /// collisions.
    old: FxHashMap<i32, T>,
    /// The largest distance from `first` of any opaque moved to `old`. Lookups of newer opaques skip the hash
    /// map.
    furthest_old: u32,
}

impl<T> OpaqueMap<T> {
    pub(super) fn new(first: i32) -> Self {
        Self {
            first,
            furthest: None,
            ring: Vec::new(),
            in_ring: 0,
            old: FxHashMap::default(),
            furthest_old: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.in_ring + self.old.len()
    }

    #[inline]
    pub(super) fn get(&self, opaque: i32) -> Option<&T> {
        match self.ring.get(self.slot(opaque)) {
            Some(Some((there, value))) if *there == opaque => Some(value),
            _ if self.distance(opaque) > self.furthest_old => None,
            _ => self.old.get(&opaque),
        }
    }

    pub(super) fn get_mut(&mut self, opaque: i32) -> Option<&mut T> {
        let slot = self.slot(opaque);
        match self.ring.get_mut(slot) {
            Some(Some((there, value))) if *there == opaque => Some(value),
            _ => self.old.get_mut(&opaque),
        }
    }

    /// False if the opaque is present.
    #[inline]
    pub(super) fn insert(&mut self, opaque: i32, value: T) -> bool {
        let ahead = self.distance(opaque);
        if self.furthest.is_none_or(|furthest| ahead > furthest) {
            self.furthest = Some(ahead);
        } else if self.get(opaque).is_some() {
            return false;
        }
        if self.ring.len() < MAX_RING && self.ring.len() <= 2 * self.in_ring {
            self.grow();
        }
        self.put_in_ring(opaque, value);
        true
    }

    #[inline]
    pub(super) fn remove(&mut self, opaque: i32) -> Option<T> {
        let slot = self.slot(opaque);
        if let Some(slot) = self.ring.get_mut(slot)
            && let Some((_, value)) = slot.take_if(|(there, _)| *there == opaque)
        {
            self.in_ring -= 1;
            return Some(value);
        }
        self.old.remove(&opaque)
    }

    /// All values, in no order.
    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.ring.iter().flatten().map(|(_, value)| value).chain(self.old.values())
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.ring.iter_mut().flatten().map(|(_, value)| value).chain(self.old.values_mut())
    }

    /// Removes all values. They are in no order.
    pub(super) fn take(&mut self) -> impl Iterator<Item = T> {
        self.in_ring = 0;
        let ring = mem::take(&mut self.ring);
        let old = mem::take(&mut self.old);
        ring.into_iter().flatten().map(|(_, value)| value).chain(old.into_values())
    }

    /// Releases memory that the present values do not need.
    pub(super) fn shrink(&mut self) {
        let len = (2 * self.in_ring).next_power_of_two().max(MIN_RING);
        if len < self.ring.len() {
            self.resize(len);
        }
        self.old.shrink_to(2 * self.old.len());
    }

    /// Doubles the ring, or allocates it.
    #[cold]
    fn grow(&mut self) {
        self.resize((2 * self.ring.len()).max(MIN_RING));
    }

    /// `len` is a power of two.
    fn resize(&mut self, len: usize) {
        let old = mem::replace(&mut self.ring, Vec::from_iter((0..len).map(|_| None)));
        self.in_ring = 0;
        for (opaque, value) in old.into_iter().flatten() {
            self.put_in_ring(opaque, value);
        }
    }

    /// The ring must have been allocated. A value in the slot moves to the hash map.
    #[inline]
    fn put_in_ring(&mut self, opaque: i32, value: T) {
        let slot = self.slot(opaque);
        match self.ring[slot].replace((opaque, value)) {
            None => self.in_ring += 1,
            Some((old, value)) => {
                self.furthest_old = self.furthest_old.max(self.distance(old));
                self.old.insert(old, value);
            }
        }
    }

    #[inline]
    const fn distance(&self, opaque: i32) -> u32 {
        opaque.wrapping_sub(self.first).cast_unsigned()
    }

    #[inline]
    fn slot(&self, opaque: i32) -> usize {
        opaque.cast_unsigned() as usize & self.ring.len().wrapping_sub(1)
    }
}

/// The limits of the ring's length.
const MIN_RING: usize = 16;
const MAX_RING: usize = 4_096;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn sorted(values: impl Iterator<Item = u32>) -> Vec<u32> {
        let mut values = Vec::from_iter(values);
        values.sort_unstable();
        values
    }

    proptest! {
        /// Each step inserts the next opaque or one up to three before it, or removes one of those inserted
        /// so far.
        #[test]
        fn the_map_agrees_with_a_btree_map(
            first in prop_oneof![any::<i32>(), Just(i32::MAX - 3)],
            steps in proptest::collection::vec((any::<bool>(), 0u32..4, any::<prop::sample::Index>()), 0..300),
        ) {
            let mut map = OpaqueMap::new(first);
            let mut model = BTreeMap::new();
            let mut inserted = Vec::new();
            let mut next = 0_u32;
            for (step, (insert, back, at)) in (0_u32..).zip(steps) {
                if insert || inserted.is_empty() {
                    let opaque = first.wrapping_add(next.saturating_sub(back).cast_signed());
                    next += u32::from(back == 0);
                    prop_assert_eq!(map.insert(opaque, step), !model.contains_key(&opaque));
                    model.entry(opaque).or_insert(step);
                    inserted.push(opaque);
                } else {
                    let opaque = *at.get(&inserted);
                    prop_assert_eq!(map.get(opaque), model.get(&opaque));
                    prop_assert_eq!(map.get_mut(opaque), model.get_mut(&opaque));
                    prop_assert_eq!(map.remove(opaque), model.remove(&opaque));
                }
                prop_assert_eq!(map.len(), model.len());
            }
            prop_assert_eq!(sorted(map.values().copied()), sorted(model.values().copied()));
            prop_assert_eq!(sorted(map.take()), sorted(model.into_values()));
            prop_assert_eq!(map.len(), 0);
        }
    }

    #[test]
    fn old_entries_are_found_after_many_later_ones() {
        let mut map = OpaqueMap::new(0);
        for opaque in 0..100_000 {
            assert!(map.insert(opaque, opaque));
            if opaque % 1_000 != 0 {
                assert_eq!(map.remove(opaque), Some(opaque));
            }
        }
        assert_eq!(map.len(), 100);
        assert!(!map.insert(7_000, 0), "the opaque is in the map");
        for opaque in (0..100_000).step_by(1_000) {
            assert_eq!(map.remove(opaque), Some(opaque));
        }
        assert!(map.insert(7_000, 0), "the opaque was removed");
    }

    #[test]
    fn shrinking_releases_unused_memory_and_keeps_every_entry() {
        let mut map = OpaqueMap::new(0);
        for opaque in 0..10_000 {
            map.insert(opaque, opaque);
        }
        for opaque in (0..10_000).filter(|opaque| opaque % 100 != 0) {
            map.remove(opaque);
        }
        map.shrink();
        assert!(map.ring.len() <= 128 && map.old.capacity() <= 300);
        assert_eq!(
            sorted(map.values().map(|opaque| opaque.cast_unsigned())),
            Vec::from_iter((0..10_000).step_by(100))
        );
        assert_eq!(map.get(9_900), Some(&9_900));
    }

    #[test]
    fn the_ring_grows_with_the_number_of_entries_up_to_a_limit() {
        let mut map = OpaqueMap::new(0);
        for opaque in 0..1_000 {
            map.insert(opaque, ());
            map.remove(opaque);
        }
        assert_eq!(map.ring.len(), MIN_RING);
        for opaque in 1_000..20_000 {
            map.insert(opaque, ());
        }
        assert_eq!((map.ring.len(), map.len()), (MAX_RING, 19_000));
    }
}
