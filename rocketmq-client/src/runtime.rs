//! Background tasks, time and randomness.

pub(crate) mod backoff;
pub(crate) mod random;
pub(crate) mod tasks;
pub(crate) mod wait;
