//! The simulation's replacement for the operating system.

use std::{cell::RefCell, time::SystemTime};

use fastrand::Rng;
use tokio::time::Instant;

/// While this value lives, the clients on its thread have seeded ids, a wall clock that follows tokio's, and
/// no other threads.
#[derive(Debug)]
#[must_use]
pub struct SimulatedSystem(());

impl SimulatedSystem {
    /// Seeds the ids, and sets the wall clock to `now`. The thread must be in the context of the simulation's
    /// runtime.
    pub fn enter(seed: u64, now: SystemTime) -> Self {
        STATE.set(Some(State { ids: Rng::with_seed(seed), wall_start: now, start: Instant::now() }));
        Self(())
    }
}

impl Drop for SimulatedSystem {
    fn drop(&mut self) {
        STATE.set(None);
    }
}

struct State {
    ids: Rng,
    /// What the wall clock showed at `start`.
    wall_start: SystemTime,
    start: Instant,
}

thread_local! {
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
}

pub(super) fn is_entered() -> bool {
    STATE.with_borrow(Option::is_some)
}

pub(super) fn wall_clock() -> Option<SystemTime> {
    STATE.with_borrow(|state| state.as_ref().map(|state| state.wall_start + state.start.elapsed()))
}

pub(super) fn random_id() -> Option<u64> {
    STATE.with_borrow_mut(|state| state.as_mut().map(|state| state.ids.u64(..)))
}
