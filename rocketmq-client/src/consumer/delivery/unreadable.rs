//! How all consumers report a message that cannot be read: in the log, in their report, and to the
//! application.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use super::handler::{message_log::MessageLog, report::Counters};
use crate::{consumer::settings::ConsumerSettings, message::received::CorruptMessage};

/// Logs and counts the message, and calls the application's `on_unreadable`.
///
/// Log lines are aggregated, but the callback sees every message. Its panics are caught, because the caller
/// has other messages to deliver.
pub(crate) fn report(
    error: &CorruptMessage,
    log: &Arc<MessageLog>,
    counters: &Counters,
    settings: &ConsumerSettings,
) {
    let text = "a message cannot be read";
    log.warn_unreadable(text, error);
    counters.add_unreadable();
    if let Some(hook) = &settings.on_unreadable
        && catch_unwind(AssertUnwindSafe(|| hook(error))).is_err()
    {
        tracing::error!(
            event = "on_unreadable_panicked", group = %settings.group, %error,
            "the on_unreadable callback panicked"
        );
    }
}

/// The redelivery delay for an unreadable message. It is short: another consumer may be able to read the
/// message, but waiting does not help.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);
