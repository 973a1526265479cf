//! The pause of a queue that moves from one member to another.

use std::{
    collections::{HashMap, HashSet},
    thread,
    time::{Duration, Instant},
};

use super::{
    CONCURRENCY, LIMIT, QUEUES,
    process::{Delivery, MemberProcess},
    topics::LIVE,
};
use crate::Result;

/// The effect of one join or leave.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Move {
    /// The longest time between two first deliveries of a queue that has changed its owner.
    pub(super) pause: Duration,
    pub(super) duplicates: u32,
}

/// A group with one lasting member.
pub(super) struct Group<'a> {
    process: &'a mut MemberProcess,
    history: History,
}

impl<'a> Group<'a> {
    pub(super) fn start(process: &'a mut MemberProcess) -> Result<Self> {
        process.join(LIVE, CONCURRENCY)?;
        let mut group = Self { process, history: History::default() };
        group.settle(1)?;
        Ok(group)
    }

    /// Lets a second member join and leave.
    pub(super) fn join_and_leave(&mut self) -> Result<[Move; 2]> {
        self.history.add(self.process.deliveries()?);
        self.history.take_move();
        self.process.join(LIVE, CONCURRENCY)?;
        let join = self.settle(2)?;
        self.process.leave()?;
        Ok([join, self.settle(1)?])
    }

    /// Waits until each of the members receives its share of the queues.
    fn settle(&mut self, members: usize) -> Result<Move> {
        let start = Instant::now();
        while start.elapsed() < LIMIT {
            thread::sleep(SETTLE_TIME);
            self.history.add(self.process.deliveries()?);
            let owned = |member| self.history.queues.values().filter(|queue| queue.owner == member).count();
            if (0..members).all(|member| owned(member) == QUEUES as usize / members) {
                return Ok(self.history.take_move());
            }
        }
        Err(format!("{members} members of {} have not divided the queues", self.process.name).into())
    }
}

#[derive(Default)]
struct History {
    delivered: HashSet<(u32, i64)>,
    queues: HashMap<u32, QueueHistory>,
    duplicates: u32,
}

/// The first deliveries of a queue. A duplicate is no progress, so it does not end a pause.
#[derive(Default)]
struct QueueHistory {
    owner: usize,
    latest_ns: u64,
    longest_gap_ns: u64,
    has_moved: bool,
}

impl History {
    fn add(&mut self, deliveries: Vec<Delivery>) {
        for (owner, queue, offset, time_ns) in deliveries {
            if !self.delivered.insert((queue, offset)) {
                self.duplicates += 1;
                continue;
            }
            let queue = self.queues.entry(queue).or_insert(QueueHistory {
                owner,
                latest_ns: time_ns,
                ..QueueHistory::default()
            });
            queue.longest_gap_ns = queue.longest_gap_ns.max(time_ns - queue.latest_ns);
            queue.has_moved |= queue.owner != owner;
            (queue.owner, queue.latest_ns) = (owner, time_ns);
        }
    }

    /// Sums up the deliveries since the previous call.
    fn take_move(&mut self) -> Move {
        let gaps = self.queues.values().filter(|queue| queue.has_moved).map(|queue| queue.longest_gap_ns);
        let taken =
            Move { pause: Duration::from_nanos(gaps.max().unwrap_or(0)), duplicates: self.duplicates };
        self.duplicates = 0;
        for queue in self.queues.values_mut() {
            (queue.longest_gap_ns, queue.has_moved) = (0, false);
        }
        taken
    }
}

/// Java puts a rebalance off that follows another within a second. That must not count as its pause.
const SETTLE_TIME: Duration = Duration::from_millis(2_200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_that_of_a_moved_queue_and_no_duplicate_ends_it() {
        let mut history = History::default();
        history.add(vec![(0, 0, 0, 100), (0, 1, 0, 100), (1, 0, 0, 120), (1, 0, 1, 150), (0, 1, 1, 900)]);
        assert_eq!(history.take_move(), Move { pause: Duration::from_nanos(50), duplicates: 1 });
        assert_eq!(history.take_move(), Move::default());
    }
}
