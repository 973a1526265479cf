//! A mutex without poisoning.

pub(crate) use std::sync::MutexGuard;
use std::sync::{self, PoisonError};

/// The standard mutex, which stays usable after a panic.
///
/// The application's code never runs under these locks, so its panics leave no value half changed. After a
/// panic of our own, the other tasks must still be able to report their messages and to shut down.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn into_inner(self) -> T {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
