//! Background tasks, boxed futures, locks, waits and pauses.

pub(crate) mod futures;
pub(crate) mod sync;
pub(crate) mod tasks;
pub(crate) mod time;
