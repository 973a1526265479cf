//! A slab that shrinks as its values are removed.

use std::collections::BTreeSet;

/// A vector with stable indices. The lowest free slot is reused first, so that trailing slots can be
/// released.
///
/// The `slab` crate reuses the most recently freed slot instead. After a burst of peers, one long-lived peer
/// in a high slot would then keep the whole allocation alive.
#[derive(Debug)]
pub(super) struct Slab<T> {
    slots: Vec<Option<T>>,
    /// The free slots. The last slot is never free.
    free: BTreeSet<u32>,
}

impl<T> Slab<T> {
    pub(super) const fn new() -> Self {
        Self { slots: Vec::new(), free: BTreeSet::new() }
    }

    pub(super) fn insert(&mut self, value: T) -> u32 {
        if let Some(index) = self.free.pop_first() {
            self.slots[index as usize] = Some(value);
            index
        } else {
            self.slots.push(Some(value));
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 values are held at once")
        }
    }

    pub(super) fn remove(&mut self, index: u32) -> T {
        let value = self.slots[index as usize].take().expect(HELD);
        self.free.insert(index);
        while self.slots.pop_if(|last| last.is_none()).is_some() {
            self.free.pop_last();
        }
        if self.slots.len() < self.slots.capacity() / 4 {
            self.slots.shrink_to((2 * self.slots.len()).max(MIN_CAPACITY));
        }
        value
    }

    pub(super) fn at(&self, index: u32) -> &T {
        self.slots[index as usize].as_ref().expect(HELD)
    }

    pub(super) fn at_mut(&mut self, index: u32) -> &mut T {
        self.slots[index as usize].as_mut().expect(HELD)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }
}

/// The panic message for a stale index.
const HELD: &str = "an index is used only while its value is stored";
/// The capacity below which no memory is released.
const MIN_CAPACITY: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_index_while_free_slots_are_released() {
        let mut slab = Slab::new();
        let indices = Vec::from_iter((0..10_000).map(|value| slab.insert(value)));
        for index in &indices[5..] {
            slab.remove(*index);
        }
        slab.remove(indices[2]);
        assert!(slab.slots.capacity() <= 2 * MIN_CAPACITY, "{}", slab.slots.capacity());
        assert_eq!((slab.insert(77), slab.insert(78)), (2, 5));
        assert_eq!((slab.len(), *slab.at(4), *slab.at(2), *slab.at(5)), (6, 4, 77, 78));
        (0..6).for_each(|index| assert!(slab.remove(index) >= 0));
        assert!(slab.slots.is_empty());
    }
}
