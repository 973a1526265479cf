//! Runtime utilities: background tasks, boxed futures, a mutex, backoff, and access to the operating system.

pub(crate) mod futures;
pub(crate) mod sync;
pub(crate) mod system;
pub(crate) mod tasks;
pub(crate) mod time;
