//! Everything that a seed decides besides the steps: the runtime, the clients' ids and wall clock, and a
//! random stream for each actor.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use fastrand::Rng;
use tokio::runtime::{Builder, Runtime};

use crate::support::network::seed_once;

/// The wall clock of the clients at the beginning, in milliseconds since the Unix epoch.
pub(super) const START_MS: i64 = 1_800_000_000_000;

/// Calls `run` in the context of a new runtime with paused time.
///
/// If `RUSTFLAGS` overrides the flags in `.cargo/config.toml`, the simulation still runs but is not
/// reproducible.
pub(crate) fn with_runtime<T>(seed: u64, run: impl FnOnce(&Runtime) -> T) -> T {
    // The clients draw from the thread's generator. Calling `seed_once` first keeps the first cluster from
    // reseeding it.
    seed_once();
    fastrand::seed(seed);
    let runtime = paused_runtime(seed);
    let _context = runtime.enter();
    #[cfg(rocketmq_simulation)]
    let _system = {
        let start = std::time::UNIX_EPOCH + std::time::Duration::from_millis(START_MS.cast_unsigned());
        rocketmq_client::SimulatedSystem::enter(stream(seed, "ids").u64(..), start)
    };
    run(&runtime)
}

/// A runtime with a paused clock of its own.
#[cfg_attr(not(rocketmq_simulation), expect(unused_variables, reason = "tokio takes no seed then"))]
pub(crate) fn paused_runtime(seed: u64) -> Runtime {
    let mut builder = Builder::new_current_thread();
    // Seeds `select!`, and the order in which a `watch` wakes its receivers.
    #[cfg(rocketmq_simulation)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    builder.enable_time().start_paused(true).build().expect("a runtime")
}

/// One actor's random number stream. It is unaffected if another actor draws more or fewer numbers, for
/// example after a client fix.
pub(crate) fn stream(seed: u64, actor: impl Hash) -> Rng {
    Rng::with_seed(BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, actor)))
}
