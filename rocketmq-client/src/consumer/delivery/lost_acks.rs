//! The warning about acks that end with their runtime, as when `main` returns without a shutdown.

use std::sync::Once;

/// Written at most once for a consumer.
#[derive(Debug)]
pub(crate) struct LostAcksWarning(Once);

impl Default for LostAcksWarning {
    fn default() -> Self {
        Self(Once::new())
    }
}

impl LostAcksWarning {
    /// Called by a shutdown, whose report counts what was not confirmed.
    pub(crate) fn disable(&self) {
        self.0.call_once(|| ());
    }

    pub(crate) fn write(&self, group: &str) {
        self.0.call_once(|| {
            tracing::warn!(group, "a runtime has ended before acks were confirmed: their messages may come again, so await `shutdown` first");
        });
    }
}
