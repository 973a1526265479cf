//! What tasks need: their runtime, the signal to end, pauses, and the containment of panics.

pub(crate) mod close_signal;
pub(crate) mod jitter;
pub(crate) mod panic;
pub(crate) mod stall;
pub(crate) mod tasks;
