//! Schedules in which group members join and leave within milliseconds.

use fastrand::Rng;

use super::{Age, Kind, Profile, Schedule, Start, Step, pick, request_faults};
use crate::support::{
    group_brokers::{LOCK, UNLOCK},
    group_network::ANY,
    network::{COMMIT, COMMITTED, HEARTBEAT, MEMBERS, MS, PULL, ROUTE, SEND},
    values::SECOND,
};

impl Schedule {
    pub(crate) fn of_members(kind: Kind, seed: u64, is_graceful: bool) -> Self {
        let mut rng = Rng::with_seed(seed * 5 + kind as u64);
        let mut steps = Vec::new();
        let mut members = 2;
        for _ in 0..rng.u8(4..14) {
            let longest = pick(&mut rng, [5, 200, 200, 4_000]);
            let step = random_step(&mut rng, kind, is_graceful);
            steps.extend([Step::Send(rng.usize(..16)), Step::Sleep(rng.u32(..longest) * MS), step]);
            match step {
                Step::Join => members += 1,
                Step::Leave(_) | Step::Crash(_) if members == 1 => steps.push(Step::Join),
                Step::Leave(_) | Step::Crash(_) => members -= 1,
                _ => {}
            }
        }
        Self {
            seed,
            profile: Profile::Members { is_graceful },
            start: Start::Racing,
            ..Self::scripted(kind, &steps)
        }
    }

    /// Ordered members whose application keeps the offsets.
    pub(crate) fn of_own_offsets(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut schedule = Self::of_members(Kind::OrderedGroup, seed, seed.is_multiple_of(3));
        let outage = Step::FailHooks(pick(&mut rng, [1, 8, 40]) * SECOND);
        for step in [outage, if seed.is_multiple_of(2) { Step::Seek } else { outage }] {
            schedule.steps.insert(rng.usize(..schedule.steps.len()), step);
        }
        Self { has_own_offsets: true, ..schedule }
    }
}

fn random_step(rng: &mut Rng, kind: Kind, is_graceful: bool) -> Step {
    match rng.u8(..if is_graceful { 10 } else { 20 }) {
        0..3 => Step::Join,
        3..6 => Step::Leave(60 * SECOND),
        6 => Step::AddQueue(pick(rng, ["a", "b", "c"]), Age::Young),
        7 => Step::LoseNotices(rng.bool()),
        8 => Step::StaleRoutes(rng.bool()),
        // A paused member cannot finish the messages that other keys have overtaken.
        9 if is_graceful && kind == Kind::KeyOrderedGroup => Step::Join,
        9 => Step::Pause(rng.u32(..2_000) * MS),
        10 => Step::Leave(rng.u32(..100) * MS),
        11..13 => Step::Crash(pick(rng, [0, 0, 0, 20]) * SECOND),
        13..15 => Step::Cut(pick(rng, [0, 0, 5]) * SECOND),
        _ => {
            let codes = [ANY, ROUTE, HEARTBEAT, MEMBERS, LOCK, UNLOCK, PULL, COMMIT, COMMITTED, SEND];
            let faults = request_faults(rng);
            Step::Fail(pick(rng, codes), pick(rng, faults), pick(rng, [1, 4, 10, 70]) * SECOND)
        }
    }
}
