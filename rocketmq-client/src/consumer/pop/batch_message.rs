//! A message of a batch that is stored as one record.
//!
//! A broker redelivers a record by copying it to a retry topic, but its store silently rejects a batch there
//! (`HookUtils.checkInnerBatch`). The consumer therefore keeps each such message until it is acked, and
//! otherwise sends a copy itself, at the latest on `Drop`.

use std::fmt;

use crate::{message::received::PackedMessage, runtime::sync::Mutex};

/// Keeps a message until it is settled. `O` is its outcome.
pub(super) struct BatchMessage<O> {
    unsettled: Mutex<Option<PackedMessage>>,
    /// Sends the copy in the background. The outcome is `None` if the message was dropped without one.
    send_copy: Box<dyn Fn(PackedMessage, Option<O>) + Send + Sync>,
}

impl<O> BatchMessage<O> {
    pub(super) fn new(
        message: PackedMessage,
        send_copy: impl Fn(PackedMessage, Option<O>) + Send + Sync + 'static,
    ) -> Self {
        Self { unsettled: Mutex::new(Some(message)), send_copy: Box::new(send_copy) }
    }

    /// The message, unless it is settled.
    pub(super) fn unsettled(&self) -> Option<PackedMessage> {
        self.unsettled.lock().clone()
    }

    /// Records that the message needs no copy, or has one.
    pub(super) fn settled(&self) {
        *self.unsettled.lock() = None;
    }

    /// Sends a copy in the background, unless the message is settled.
    pub(super) fn send_copy(&self, outcome: Option<O>) {
        let unsettled = self.unsettled.lock().take();
        if let Some(message) = unsettled {
            (self.send_copy)(message, outcome);
        }
    }
}

/// Sends the copy if a delivery is dropped, a handler is dropped with its run, a message expires in the
/// buffer, or an earlier copy has failed.
impl<O> Drop for BatchMessage<O> {
    fn drop(&mut self) {
        self.send_copy(None);
    }
}

impl<O> fmt::Debug for BatchMessage<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchMessage").finish_non_exhaustive()
    }
}
