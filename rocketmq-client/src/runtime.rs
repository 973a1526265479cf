//! Background tasks, boxed futures, locks, waits and pauses, and the operating system.

pub(crate) mod futures;
pub(crate) mod sync;
pub(crate) mod system;
pub(crate) mod tasks;
pub(crate) mod time;
