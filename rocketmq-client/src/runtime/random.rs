//! Random numbers for starting points and names. They are not suitable for secrets.

use std::hash::{BuildHasher, RandomState};

/// A number that differs with each call and each process.
pub(crate) fn number() -> u64 {
    // Each state has its own keys, seeded by the operating system.
    RandomState::new().hash_one(())
}
