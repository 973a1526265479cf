//! Background tasks, locks, waits and pauses.

pub(crate) mod sync;
pub(crate) mod tasks;
pub(crate) mod time;
