//! The resources that an idle process holds.

use std::fmt;

/// One sample of a process's resource use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// Allocated and not freed.
    pub heap_kib: usize,
    /// Resident anonymous memory, which includes what the allocator keeps of freed memory.
    pub resident_kib: usize,
    /// The live tasks of the runtime.
    pub tasks: usize,
    /// Open sockets.
    pub sockets: usize,
}

impl Resources {
    /// The growth that does not count as a leak. Buffers and tables keep their peak capacity.
    pub const TOLERANCE: Self = Self { heap_kib: 2 << 10, resident_kib: 16 << 10, tasks: 0, sockets: 0 };

    /// The median of each figure, which filters out heartbeats and commits in flight.
    ///
    /// # Panics
    ///
    /// If there are no samples.
    #[must_use]
    pub fn median(samples: &[Self]) -> Self {
        let [heap_kib, resident_kib, tasks, sockets] = std::array::from_fn(|index| {
            let mut values: Vec<_> = samples.iter().map(|sample| sample.figures()[index]).collect();
            values.sort_unstable();
            values[values.len() / 2]
        });
        Self { heap_kib, resident_kib, tasks, sockets }
    }

    /// Whether a figure exceeds that of `before` by more than the [tolerance](Self::TOLERANCE).
    #[must_use]
    pub fn has_leaked_since(self, before: Self) -> bool {
        (0..4).any(|index| self.figures()[index] > before.figures()[index] + Self::TOLERANCE.figures()[index])
    }

    fn figures(self) -> [usize; 4] {
        [self.heap_kib, self.resident_kib, self.tasks, self.sockets]
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { heap_kib, resident_kib, tasks, sockets } = self;
        write!(f, "heap {heap_kib} KiB, resident {resident_kib} KiB, {tasks} tasks, {sockets} sockets")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planted_leaks_are_found_and_a_passing_peak_is_none() {
        let before = Resources { heap_kib: 3_000, resident_kib: 20_000, tasks: 90, sockets: 7 };
        for more in [
            Resources { heap_kib: before.heap_kib + 3 * 900_000 / 1024, ..before },
            Resources { resident_kib: 2 * before.resident_kib, ..before },
            Resources { tasks: 91, ..before },
            Resources { sockets: 8, ..before },
        ] {
            assert!(Resources::median(&[more, before, more]).has_leaked_since(before), "{more}");
            assert!(!Resources::median(&[before, more, before]).has_leaked_since(before), "{more}");
        }
    }
}
