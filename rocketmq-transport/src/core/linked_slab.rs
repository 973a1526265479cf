//! Doubly linked lists whose elements share one slab.

use slab::Slab;

/// Values that are addressed by index and linked into [`List`]s. A list keeps insertion order, and any
/// element can be removed in constant time.
///
/// Freed slots are reused, so the size follows the largest number of values held at once.
#[derive(Debug)]
pub(crate) struct LinkedSlab<T> {
    slots: Slab<Slot<T>>,
}

#[derive(Debug)]
struct Slot<T> {
    value: T,
    previous: Option<u32>,
    next: Option<u32>,
}

/// The ends of one list. A value is in at most one list at a time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct List {
    first: Option<u32>,
    last: Option<u32>,
}

impl List {
    /// An empty list.
    pub(crate) const fn new() -> Self {
        Self { first: None, last: None }
    }

    /// The index of the first value.
    #[inline]
    pub(crate) const fn first(&self) -> Option<u32> {
        self.first
    }
}

impl<T> LinkedSlab<T> {
    pub(crate) const fn new() -> Self {
        Self { slots: Slab::new() }
    }

    /// The number of values.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Adds `value` at the end of `list`. Returns its index.
    #[inline]
    pub(crate) fn push(&mut self, list: &mut List, value: T) -> u32 {
        let index = self.slots.insert(Slot { value, previous: list.last, next: None });
        let index = u32::try_from(index).expect("admission bounds the number of values below 2^32");
        self.append(list, index);
        index
    }

    /// Moves the value at `index` from one list to the end of another.
    pub(crate) fn relink(&mut self, index: u32, from: &mut List, to: &mut List) {
        self.unlink(index, from);
        let slot = &mut self.slots[index as usize];
        (slot.previous, slot.next) = (to.last, None);
        self.append(to, index);
    }

    /// Takes the value at `index` out of `list`; it keeps its slot.
    #[inline]
    pub(crate) fn unlink(&mut self, index: u32, list: &mut List) {
        let Slot { previous, next, .. } = self.slots[index as usize];
        match previous {
            Some(previous) => self.slots[previous as usize].next = next,
            None => list.first = next,
        }
        match next {
            Some(next) => self.slots[next as usize].previous = previous,
            None => list.last = previous,
        }
    }

    /// Frees the slot of a value that is in no list.
    #[inline]
    pub(crate) fn remove(&mut self, index: u32) -> T {
        self.slots.remove(index as usize).value
    }

    /// The index of the value after the one at `index` in its list.
    #[inline]
    pub(crate) fn next(&self, index: u32) -> Option<u32> {
        self.slots[index as usize].next
    }

    #[inline]
    pub(crate) fn get(&self, index: u32) -> Option<&T> {
        self.slots.get(index as usize).map(|slot| &slot.value)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: u32) -> Option<&mut T> {
        self.slots.get_mut(index as usize).map(|slot| &mut slot.value)
    }

    /// The number of values that fit without reallocating.
    pub(crate) fn capacity(&self) -> usize {
        self.slots.capacity()
    }

    /// Links a slot whose own links are set to the end of `list`.
    #[inline]
    fn append(&mut self, list: &mut List, index: u32) {
        match list.last {
            Some(last) => self.slots[last as usize].next = Some(index),
            None => list.first = Some(index),
        }
        list.last = Some(index);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn values(slab: &LinkedSlab<u32>, list: &List) -> Vec<u32> {
        let indices = std::iter::successors(list.first(), |index| slab.next(*index));
        indices.map(|index| *slab.get(index).expect("a linked value")).collect()
    }

    proptest! {
        /// Each step adds a value to one of two lists, moves one to the other list, or removes one.
        #[test]
        fn lists_agree_with_vectors(steps in proptest::collection::vec((0u8..4, any::<bool>(), any::<usize>()), 0..200)) {
            let mut slab = LinkedSlab::new();
            let mut lists = [List::new(), List::new()];
            let mut model = [Vec::new(), Vec::new()];
            for (value, (step, second, at)) in (1..).zip(steps) {
                let from = usize::from(second);
                let to = usize::from(!second);
                if step < 2 || model[from].is_empty() {
                    let index = slab.push(&mut lists[from], value);
                    model[from].push((index, value));
                    continue;
                }
                let (index, value) = model[from].remove(at % model[from].len());
                let [mut source, mut target] = [lists[from], lists[to]];
                if step == 2 {
                    slab.relink(index, &mut source, &mut target);
                    model[to].push((index, value));
                } else {
                    slab.unlink(index, &mut source);
                    prop_assert_eq!(slab.remove(index), value);
                }
                (lists[from], lists[to]) = (source, target);
                for (list, model) in lists.iter().zip(&model) {
                    prop_assert_eq!(values(&slab, list), Vec::from_iter(model.iter().map(|(_, value)| *value)));
                }
                prop_assert_eq!(slab.len(), model.iter().map(Vec::len).sum::<usize>());
            }
        }
    }

    #[test]
    fn freed_slots_are_reused() {
        let mut slab = LinkedSlab::new();
        let mut list = List::new();
        for value in 0..10_000 {
            let index = slab.push(&mut list, value);
            assert_eq!(index, 0);
            slab.unlink(index, &mut list);
            slab.remove(index);
        }
    }
}
