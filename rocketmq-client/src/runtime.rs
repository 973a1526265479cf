//! Background tasks, waits and pauses.

pub(crate) mod tasks;
pub(crate) mod time;
