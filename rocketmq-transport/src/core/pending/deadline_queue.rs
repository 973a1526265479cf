//! A priority queue of deadlines, optimised for mostly ascending insertion.

use std::collections::{BTreeMap, VecDeque};

use tokio::time::Instant;

/// Items by deadline, earliest first.
///
/// The deadlines of one timeout setting are added in ascending order, and form a run. An addition touches
/// only its own run, so that items with a distant deadline do not slow down the others.
///
/// Items are removed lazily: `is_alive` tells which ones still matter. Dead items are dropped from the front
/// of a run, and from the whole run once its length has doubled.
#[derive(Debug)]
pub(super) struct DeadlineQueue<T> {
    /// At most [`MAX_RUNS`].
    runs: Vec<Run<T>>,
    /// The items that fitted no run.
    others: BTreeMap<(Instant, u64), T>,
    /// Distinguishes equal deadlines in `others`.
    added: u64,
    /// The length of `others` at which its dead items are dropped.
    sweep_at: usize,
    /// The deadline that the owner's timer is set to.
    next: Option<Instant>,
}

/// Items in ascending order of their deadlines.
#[derive(Debug)]
struct Run<T> {
    items: VecDeque<(Instant, T)>,
    /// The length at which dead items are dropped.
    sweep_at: usize,
}

impl<T> Default for DeadlineQueue<T> {
    fn default() -> Self {
        Self { runs: Vec::new(), others: BTreeMap::new(), added: 0, sweep_at: MIN_SWEEP, next: None }
    }
}

impl<T> DeadlineQueue<T> {
    /// Adds an item; true if its deadline is earlier than the one that the timer is set to.
    #[inline]
    pub(super) fn add(&mut self, at: Instant, item: T, is_alive: impl Fn(&T) -> bool) -> bool {
        match self.runs.iter_mut().find(|run| run.fits(at)) {
            Some(run) => run.push(at, item, is_alive),
            None => self.add_out_of_order(at, item, is_alive),
        }
        let is_earlier = self.next.is_none_or(|next| at < next);
        if is_earlier {
            self.next = Some(at);
        }
        is_earlier
    }

    /// Adds an item whose deadline comes before the last one of every run.
    #[cold]
    fn add_out_of_order(&mut self, at: Instant, item: T, is_alive: impl Fn(&T) -> bool) {
        for run in &mut self.runs {
            while run.items.back().is_some_and(|(_, last)| !is_alive(last)) {
                run.items.pop_back();
            }
            if run.fits(at) {
                return run.push(at, item, is_alive);
            }
        }
        if self.runs.len() < MAX_RUNS {
            return self.runs.push(Run { items: VecDeque::from([(at, item)]), sweep_at: MIN_SWEEP });
        }
        if self.others.len() >= self.sweep_at {
            self.sweep_others(is_alive);
        }
        self.added += 1;
        self.others.insert((at, self.added), item);
    }

    /// Takes the earliest live item that is due at `now`. If there is none, set the timer to
    /// [`next`](Self::next).
    pub(super) fn take_due(&mut self, now: Instant, is_alive: impl Fn(&T) -> bool) -> Option<T> {
        self.runs.iter_mut().for_each(|run| run.drop_dead_front(&is_alive));
        while self.others.first_key_value().is_some_and(|(_, first)| !is_alive(first)) {
            self.others.pop_first();
        }
        let of_runs = self.runs.iter().filter_map(Run::first);
        let earliest = of_runs.chain(self.others.keys().next().map(|(at, _)| *at)).min();
        if earliest.is_none_or(|at| at > now) {
            self.next = earliest;
            return None;
        }
        match self.runs.iter_mut().find(|run| run.first() == earliest) {
            Some(run) => run.items.pop_front().map(|(_, item)| item),
            None => self.others.pop_first().map(|(_, item)| item),
        }
    }

    /// The deadline of the first live item when [`take_due`](Self::take_due) last found none due, or an
    /// earlier one added since.
    pub(super) const fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Releases memory that the live items, at most `alive`, do not need. Visits them only if most items are
    /// dead.
    pub(super) fn shrink(&mut self, alive: usize, is_alive: impl Fn(&T) -> bool) {
        if self.len() > 2 * alive {
            self.runs.iter_mut().for_each(|run| run.sweep(&is_alive));
            self.sweep_others(is_alive);
        }
        self.runs.retain(|run| !run.items.is_empty());
        self.runs.iter_mut().for_each(|run| run.items.shrink_to_fit());
        self.runs.shrink_to_fit();
    }

    fn sweep_others(&mut self, is_alive: impl Fn(&T) -> bool) {
        self.others.retain(|_, item| is_alive(item));
        self.sweep_at = (2 * self.others.len()).max(MIN_SWEEP);
    }

    fn len(&self) -> usize {
        self.runs.iter().map(|run| run.items.len()).sum::<usize>() + self.others.len()
    }
}

impl<T> Run<T> {
    #[inline]
    fn fits(&self, at: Instant) -> bool {
        self.items.back().is_none_or(|(last, _)| *last <= at)
    }

    #[inline]
    fn push(&mut self, at: Instant, item: T, is_alive: impl Fn(&T) -> bool) {
        if self.items.len().is_multiple_of(TRIM_INTERVAL) {
            self.trim(is_alive);
        }
        self.items.push_back((at, item));
    }

    #[inline(never)]
    fn trim(&mut self, is_alive: impl Fn(&T) -> bool) {
        self.drop_dead_front(&is_alive);
        if self.items.len() >= self.sweep_at {
            self.sweep(is_alive);
        }
    }

    fn first(&self) -> Option<Instant> {
        self.items.front().map(|(at, _)| *at)
    }

    #[inline]
    fn drop_dead_front(&mut self, is_alive: impl Fn(&T) -> bool) {
        while self.items.front().is_some_and(|(_, first)| !is_alive(first)) {
            self.items.pop_front();
        }
    }

    #[cold]
    fn sweep(&mut self, is_alive: impl Fn(&T) -> bool) {
        self.items.retain(|(_, item)| is_alive(item));
        self.sweep_at = (2 * self.items.len()).max(MIN_SWEEP);
    }
}

/// Enough for a few timeout settings, and for threads that overtake each other between reading the clock and
/// adding.
const MAX_RUNS: usize = 8;
/// A run drops dead items at each multiple of this length, so that a first item that lives long is not
/// checked at every addition.
const TRIM_INTERVAL: usize = 16;
/// The minimum length at which dead items are swept, which amortises the cost over many insertions.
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
            assert!(queue.len() <= MIN_SWEEP + TRIM_INTERVAL);
        }
        assert_eq!(queue.take_due(start + second, |alive| *alive == 0), Some(0));
    }

    #[test]
    fn only_deadlines_that_fit_no_run_are_sorted() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms as u64);
        let mut queue = DeadlineQueue::default();
        for ms in (0..=MAX_RUNS).rev() {
            queue.add(at(ms), ms, |_| true);
        }
        assert_eq!((queue.runs.len(), queue.others.len()), (MAX_RUNS, 1));
        queue.add(at(0), 0, |item| *item != 3);
        assert_eq!(queue.others.len(), 1, "the run of a dead item is reused");
    }

    #[test]
    fn items_with_a_distant_deadline_are_not_visited_while_others_come_and_go() {
        const DISTANT: u64 = 10_000;
        const IN_FLIGHT: u64 = 16;
        let start = Instant::now();
        let at = |item| start + Duration::from_micros(item + if item < DISTANT { 600_000_000 } else { 0 });
        let mut queue = DeadlineQueue::default();
        for item in 0..=DISTANT {
            queue.add(at(item), item, |_| true);
        }
        for item in DISTANT + 1..5 * DISTANT {
            let is_alive = |other: &u64| {
                assert!(*other >= DISTANT, "a distant item was visited");
                other + IN_FLIGHT > item
            };
            queue.add(at(item), item, is_alive);
            assert!(queue.others.is_empty() && queue.len() <= (DISTANT + IN_FLIGHT) as usize + TRIM_INTERVAL);
            if item % 1_000 == 0 {
                queue.shrink((DISTANT + IN_FLIGHT) as usize, is_alive);
            }
        }
    }

    #[test]
    fn shrinking_releases_the_memory_of_dead_items() {
        let start = Instant::now();
        let mut queue = DeadlineQueue::default();
        for item in 0..1_000 {
            queue.add(start + Duration::from_millis(item % 20 * 7 % 20), item, |_| true);
        }
        queue.shrink(1, |item| *item == 0);
        assert_eq!(Vec::from_iter(queue.runs.iter().map(|run| run.items.capacity())), [1]);
        assert!(queue.others.is_empty());
    }

    #[test]
    fn an_addition_checks_few_items_on_average() {
        let at = Instant::now();
        let checks = std::cell::Cell::new(0);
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
        /// Living items that are due are returned, earliest first, and the timer is set to the earliest of
        /// the others.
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
