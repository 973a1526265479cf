//! Background tasks, waits and pauses.

pub(crate) mod backoff;
pub(crate) mod tasks;
pub(crate) mod wait;
