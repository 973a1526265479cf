//! A wall clock for tests that compute for seconds in paused time.

/// While this value lives, the clients on its thread have a wall clock that follows tokio's.
///
/// A lease on a queue also ends after 30 s of the wall clock. With the real one, a test on a slow machine would lose its queues.
#[must_use]
pub(crate) struct PausedWallClock {
    #[cfg(rocketmq_simulation)]
    _system: rocketmq_client::SimulatedSystem,
}

impl PausedWallClock {
    /// A thread can have one at a time. It has no effect in a build whose `RUSTFLAGS` replace those of `.cargo/config.toml`.
    pub(crate) fn enter() -> Self {
        Self {
            #[cfg(rocketmq_simulation)]
            _system: rocketmq_client::SimulatedSystem::enter(1, std::time::SystemTime::now()),
        }
    }
}
