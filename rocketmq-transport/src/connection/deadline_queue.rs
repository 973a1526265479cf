//! Deadlines in order.

use std::collections::{BTreeMap, VecDeque};

use tokio::time::Instant;

/// Items by deadline, earliest first.
///
/// Items are not removed when they end: `is_alive` tells those that remain. Dead ones are dropped at both ends of the queue, and
/// everywhere once it has doubled.
#[derive(Debug)]
pub(super) struct DeadlineQueue<T> {
    /// Deadlines added in ascending order, as those of one timeout setting are.
    in_order: VecDeque<(Instant, T)>,
    others: BTreeMap<(Instant, u64), T>,
    /// Distinguishes equal deadlines in `others`.
    added: u64,
    /// The length at which dead items are dropped.
    sweep_at: usize,
    /// The deadline that the owner's timer is set to.
    next: Option<Instant>,
}

impl<T> Default for DeadlineQueue<T> {
    fn default() -> Self {
        let (in_order, others) = (VecDeque::new(), BTreeMap::new());
        Self { in_order, others, added: 0, sweep_at: MIN_SWEEP, next: None }
    }
}

impl<T> DeadlineQueue<T> {
    /// Adds an item; true if its deadline is earlier than the one that the timer is set to.
    #[inline]
    pub(super) fn add(&mut self, at: Instant, item: T, is_alive: impl Fn(&T) -> bool) -> bool {
        while self.in_order.pop_front_if(|(_, first)| !is_alive(first)).is_some() {}
        while self.in_order.pop_back_if(|(_, last)| !is_alive(last)).is_some() {}
        if self.len() >= self.sweep_at {
            self.sweep(is_alive);
        }
        match self.in_order.back() {
            Some((last, _)) if at < *last => {
                self.added += 1;
                self.others.insert((at, self.added), item);
            }
            _ => self.in_order.push_back((at, item)),
        }
        let is_earlier = self.next.is_none_or(|next| at < next);
        if is_earlier {
            self.next = Some(at);
        }
        is_earlier
    }

    /// Takes the earliest living item whose deadline has come at `now`. Without one, the timer is to be set to [`next`](Self::next).
    pub(super) fn take_due(&mut self, now: Instant, is_alive: impl Fn(&T) -> bool) -> Option<T> {
        loop {
            let ordered = self.in_order.front();
            let other = self.others.first_key_value();
            let from_others = match (ordered, other) {
                (Some((first, _)), Some(((at, _), _))) => at < first,
                (ordered, _) => ordered.is_none(),
            };
            let first = if from_others {
                other.map(|((at, _), item)| (*at, is_alive(item)))
            } else {
                ordered.map(|(at, item)| (*at, is_alive(item)))
            };
            let Some((at, is_alive)) = first else {
                self.next = None;
                return None;
            };
            if is_alive && at > now {
                self.next = Some(at);
                return None;
            }
            let item = if from_others {
                self.others.pop_first().map(|(_, item)| item)
            } else {
                self.in_order.pop_front().map(|(_, item)| item)
            };
            if is_alive {
                return item;
            }
        }
    }

    /// The deadline of the first living item when [`take_due`](Self::take_due) last found none due, or an earlier one added since.
    pub(super) const fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Releases memory that living items do not need.
    pub(super) fn shrink(&mut self, is_alive: impl Fn(&T) -> bool) {
        self.sweep(is_alive);
        self.in_order.shrink_to(2 * self.in_order.len());
    }

    #[cold]
    fn sweep(&mut self, is_alive: impl Fn(&T) -> bool) {
        self.in_order.retain(|(_, item)| is_alive(item));
        self.others.retain(|_, item| is_alive(item));
        self.sweep_at = (2 * self.len()).max(MIN_SWEEP);
    }

    fn len(&self) -> usize {
        self.in_order.len() + self.others.len()
    }
}

/// The least length at which dead items are dropped, so that the cost is spread over many additions.
const MIN_SWEEP: usize = 64;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_earlier_deadline_than_that_of_the_timer_is_reported() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut queue = DeadlineQueue::default();
        let mut add = |ms, item| queue.add(at(ms), item, |_| true);
        assert!(add(20, 1));
        assert!(!add(20, 2));
        assert!(!add(30, 3));
        assert!(add(10, 4));
        assert_eq!(queue.next(), Some(at(10)));
    }

    #[test]
    fn deadlines_of_ended_requests_do_not_accumulate() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut queue = DeadlineQueue::default();
        // The first item stays alive; those behind it are in order or not.
        for item in 0..100_000 {
            let at = start + if item % 3 == 0 { second } else { 2 * second };
            queue.add(at, item, |alive| *alive == 0 || *alive == item);
            assert!(queue.len() <= 5 + MIN_SWEEP);
        }
        assert_eq!(queue.take_due(start + second, |alive| *alive == 0), Some(0));
    }

    #[test]
    fn ascending_deadlines_need_no_sorting_and_equal_ones_keep_their_order() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut queue = DeadlineQueue::default();
        for (item, ms) in [10, 10, 20, 10].into_iter().enumerate() {
            queue.add(at(ms), item, |_| true);
        }
        assert_eq!(queue.others.len(), 1);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.take_due(at(20), |_| true))), [0, 1, 3, 2]);
    }

    #[test]
    fn an_addition_checks_few_items_on_average() {
        let (at, checks) = (Instant::now(), std::cell::Cell::new(0));
        let mut queue = DeadlineQueue::default();
        for item in 0..1_000 {
            queue.add(at, item, |_| {
                checks.set(checks.get() + 1);
                true
            });
        }
        assert!(checks.get() <= 4 * 1_000, "{checks:?}");
    }

    proptest! {
        /// Living items that are due are returned, earliest first, and the timer is set to the earliest of the others.
        #[test]
        fn the_queue_agrees_with_a_sorted_set(
            added in proptest::collection::vec((0u64..100, any::<bool>()), 0..200),
            now in 0u64..100,
        ) {
            let start = Instant::now();
            let at = |ms| start + Duration::from_millis(ms);
            let mut queue = DeadlineQueue::default();
            let mut model = BTreeSet::new();
            for (item, (ms, alive)) in (0..).zip(added) {
                if alive {
                    model.insert((at(ms), item));
                }
                queue.add(at(ms), item, |item| model.iter().any(|key| key.1 == *item));
            }
            let alive = |item: &i32| model.iter().any(|key| key.1 == *item);
            let mut due = std::iter::from_fn(|| queue.take_due(at(now), alive)).collect::<Vec<_>>();
            let (expected, rest): (Vec<(Instant, i32)>, Vec<_>) =
                model.iter().copied().partition(|key| key.0 <= at(now));
            let deadline = |item: &i32| model.iter().find(|key| key.1 == *item).map(|key| key.0);
            prop_assert!(due.is_sorted_by_key(deadline), "earliest first");
            due.sort_unstable();
            let mut expected = expected.iter().map(|key| key.1).collect::<Vec<_>>();
            expected.sort_unstable();
            prop_assert_eq!(due, expected);
            prop_assert_eq!(queue.next(), rest.first().map(|key| key.0));
        }
    }
}
