//! Schedules in which nothing fails, but every response takes seconds or the links are saturated. Neither
//! excuses a duplicate.

use fastrand::Rng;

use super::{Kind, Schedule, Start, Step, pick};
use crate::support::{
    network::MS,
    values::{MINUTE, SECOND},
};

impl Schedule {
    /// One episode of slow responses and one with a saturated link. In half of the schedules, the group
    /// starts while the cluster is slow.
    pub(crate) fn of_slow_cluster(kind: Kind, seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed * 8 + kind as u64);
        let round_trip = rng.u32(500..=4_000) * MS;
        let mut steps = vec![Step::Settle, Step::RoundTrip(round_trip)];
        for change in [Step::Join, pick(&mut rng, [Step::Join, Step::Leave(5 * MINUTE), Step::Send(20)])] {
            for _ in 0..rng.u8(1..6) {
                steps.extend([Step::Send(rng.usize(..8)), Step::Sleep(rng.u32(..10_000) * MS)]);
            }
            steps.push(change);
        }
        steps.extend([Step::Send(8), Step::Sleep(2 * MINUTE), Step::JudgeWaste]);
        let full_link = Step::FullLink(pick(&mut rng, [100_000, 200_000, 400_000]));
        steps.extend([full_link, Step::Sleep(10 * SECOND), Step::Send(20), Step::JudgeWaste]);
        Self {
            seed,
            brokers: pick(&mut rng, [&["a"][..], &["a", "b"]]),
            queues: pick(&mut rng, [4, 16, 32]),
            start: if seed % 2 == 1 { Start::Distant(round_trip) } else { Start::Quiet },
            ..Self::scripted(kind, &steps)
        }
    }

    pub(crate) fn has_slow_cluster(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::JudgeWaste))
    }
}
