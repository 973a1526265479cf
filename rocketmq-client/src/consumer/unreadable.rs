//! Telling the application about messages that cannot be read.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use crate::message::received::CorruptMessage;

/// The function that the application has set with `on_unreadable`, if any. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct OnUnreadable(Option<Hook>);

type Hook = Arc<dyn Fn(&CorruptMessage) + Send + Sync>;

impl OnUnreadable {
    pub(super) fn new(hook: impl Fn(&CorruptMessage) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(hook)))
    }

    /// Calls the function. Its panic does not reach the caller, which has other messages to deliver.
    pub(super) fn call(&self, error: &CorruptMessage) {
        if let Some(hook) = &self.0
            && catch_unwind(AssertUnwindSafe(|| hook(error))).is_err()
        {
            tracing::error!(%error, "the function for unreadable messages has panicked");
        }
    }
}

impl fmt::Debug for OnUnreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnUnreadable").finish_non_exhaustive()
    }
}
