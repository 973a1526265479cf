//! The audit rules for runs against real brokers, and the [`Ledger`] that applies them to the soak test's
//! output.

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
    /// A group never received a stored message.
    NeverDelivered,
    /// A failed message was neither handled later nor dead-lettered.
    LostAfterFailure,
    /// A message was dead-lettered although no handler failed it.
    DeadWithoutFailure,
    /// More copies of a message are stored than its send's result and attempts allow.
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
    /// A request received another request's reply.
    WrongReply,
    /// A send, a transaction or a request has failed while brokers and network were healthy.
    FailedWithoutFault,
    /// A group has handled a message again, and no fault or hand-over explains that.
    DuplicateWithoutCause,
    /// A process uses more resources at the end than at the baseline.
    Leak,
}

/// Checks what a group did with a message. Duplicates are allowed.
#[must_use]
pub fn check_delivery(is_handled: bool, has_failed: bool, is_dead: bool) -> Option<Finding> {
    match (is_handled, has_failed, is_dead) {
        (_, true, true) | (true, _, false) => None,
        (_, false, true) => Some(Finding::DeadWithoutFailure),
        (false, true, false) => Some(Finding::LostAfterFailure),
        (false, false, false) => Some(Finding::NeverDelivered),
    }
}

/// The maximum number of copies that a send with this result can have stored.
#[must_use]
pub fn max_copies(result: &Result<SendReceipt, SendError>) -> usize {
    let attempts = match result {
        Ok(receipt) => receipt.attempts(),
        Err(error) if error.certainty() == Certainty::Unknown => error.attempts(),
        Err(_) => return 0,
    };
    // A hedged request and the original attempt can both be confirmed.
    attempts.iter().filter(|attempt| matches!(attempt.certainty(), None | Some(Certainty::Unknown))).count()
}
