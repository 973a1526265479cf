//! The rules by which runs at real brokers are judged, and the [`Ledger`] that applies them to the output of the soak.

mod bursts;
mod calls;
mod duplicates;
mod findings;
mod ledger;
mod resources;
mod timeline;
mod transactions;

use rocketmq_client::{SendError, SendReceipt};
use rocketmq_transport::Certainty;

pub use self::{findings::Findings, ledger::Ledger, resources::Resources};

/// A broken guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// A message is not stored where its receipt says.
    NotStored,
    /// A group has not got a stored message.
    NeverDelivered,
    /// A failed message was neither handled later, nor is it a dead letter.
    LostAfterFailure,
    /// No handler has failed a dead letter.
    DeadWithoutFailure,
    /// A message has more copies than its send and its attempts admit.
    WrongCertainty,
    /// A message was stored before an earlier one of its key, or has overtaken a failed one.
    StoredOutOfOrder,
    /// A handler began before the previous message of its key had been handled once.
    HandledOutOfOrder,
    /// A stored message differs from what was sent, or a delivered one is not stored.
    Unexpected,
    /// A committed transaction is not in its topic.
    CommitLost,
    /// A transaction that was rolled back is in its topic.
    RollbackDelivered,
    /// No checker was asked about a transaction that was left open.
    NeverChecked,
    /// A request has got a reply that is not its own.
    WrongReply,
    /// A send, a transaction or a request has failed while brokers and network were healthy.
    FailedWithoutFault,
    /// A group has handled a message again, and no fault or hand-over explains that.
    DuplicateWithoutCause,
    /// A process holds more at the end than before.
    Leak,
}

/// Judges what a group did with a message. Duplicates are allowed.
#[must_use]
pub fn check_delivery(is_handled: bool, has_failed: bool, is_dead: bool) -> Option<Finding> {
    match (is_handled, has_failed, is_dead) {
        (_, true, true) | (true, _, false) => None,
        (_, false, true) => Some(Finding::DeadWithoutFailure),
        (false, true, false) => Some(Finding::LostAfterFailure),
        (false, false, false) => Some(Finding::NeverDelivered),
    }
}

/// The most copies that a send with this result can have stored.
#[must_use]
pub fn max_copies(result: &Result<SendReceipt, SendError>) -> usize {
    let attempts = match result {
        Ok(receipt) => receipt.attempts(),
        Err(error) if error.certainty() == Certainty::Unknown => error.attempts(),
        Err(_) => return 0,
    };
    // Attempts that run side by side can both be confirmed.
    attempts.iter().filter(|attempt| matches!(attempt.certainty(), None | Some(Certainty::Unknown))).count()
}
