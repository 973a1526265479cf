//! Sending several messages in one request.
//!
//! `split` sends the lists that the application passes to `send_batch` and `send_batches`. `list` makes the
//! requests of every sender that may divide its messages. The other modules send the batches that the
//! producer collects itself: `auto` is the entry point for `send`, `unordered` and `ordered` are the sending
//! tasks, and both tasks use `request` and `sending`.

pub(super) mod auto;
pub(crate) mod list;
pub(super) mod ordered;
mod request;
pub(crate) mod sending;
pub(super) mod split;
pub(super) mod unordered;
