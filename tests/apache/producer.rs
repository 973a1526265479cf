//! Sends, batches, transactions and requests.

mod batches;
mod compressed_copies;
mod dispatch;
mod divided_lists;
mod forwarding;
mod messages;
mod ordered_sends;
mod queue_selectors;
mod refused;
mod requests;
mod round_trip;
mod silent_head;
mod topics;
pub(crate) mod transaction_checks;
mod transactions;
