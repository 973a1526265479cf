//! A wall clock for tests that compute for seconds in paused time.

/// While this value lives, the clients on its thread have a wall clock that follows tokio's.
///
/// A queue lease also expires after 30 s of wall-clock time. With the real clock, a test on a slow machine
/// would lose its queues.
#[must_use]
pub(crate) struct PausedWallClock {
    #[cfg(rocketmq_simulation)]
    _system: rocketmq_client::SimulatedSystem,
}

impl PausedWallClock {
    /// Pauses this thread's wall clock; only one guard may exist per thread. Has no effect if `RUSTFLAGS`
    /// overrides the flags in `.cargo/config.toml`.
    pub(crate) fn enter() -> Self {
        Self {
            #[cfg(rocketmq_simulation)]
            _system: rocketmq_client::SimulatedSystem::enter(1, std::time::SystemTime::now()),
        }
    }
}
