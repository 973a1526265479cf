//! Task support: spawning, the close signal, jitter, stall detection and catching panics.

pub(crate) mod close_signal;
pub(crate) mod jitter;
pub(crate) mod panic;
pub(crate) mod stall;
pub(crate) mod tasks;
