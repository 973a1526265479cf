//! Random choices of schedules.

use fastrand::Rng;

pub(crate) trait Choose {
    /// True with a probability of one in `odds`.
    fn one_in(&mut self, odds: u64) -> bool;

    fn pick<T: Copy>(&mut self, values: &[T]) -> T;
}

impl Choose for Rng {
    fn one_in(&mut self, odds: u64) -> bool {
        self.u64(..odds) == 0
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        *self.choice(values).expect("at least one value")
    }
}
