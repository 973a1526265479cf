//! Everything that a seed decides besides the steps: the runtime, the clients' ids and wall clock, and a random stream for each actor.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use fastrand::Rng;
use tokio::runtime::{Builder, Runtime};

use crate::support::network::seed_once;

/// The wall clock of the clients at the beginning, in milliseconds since the Unix epoch.
pub(super) const START_MS: i64 = 1_800_000_000_000;

/// Calls `run` in the context of a new runtime with paused time.
///
/// A build whose `RUSTFLAGS` replace those of `.cargo/config.toml` runs too, but does not replay.
pub(crate) fn with_runtime<T>(seed: u64, run: impl FnOnce(&Runtime) -> T) -> T {
    // The thread's generator is the stream of the clients. The first cluster must not seed it again.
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
    // For `select!`, and the order in which a `watch` wakes its receivers.
    #[cfg(rocketmq_simulation)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    builder.enable_time().start_paused(true).build().expect("a runtime")
}

/// The random numbers of one actor. They stay the same if another actor draws more or fewer, as after a fix of the client.
pub(crate) fn stream(seed: u64, actor: impl Hash) -> Rng {
    Rng::with_seed(BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, actor)))
}
