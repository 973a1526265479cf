//! Processing messages with a function of the application, for all kinds of consumer. `run.rs` has the loop that uses these parts.

pub(super) mod call;
pub(super) mod context;
pub(super) mod error;
pub(super) mod message_log;
pub(super) mod narrowing;
pub(super) mod report;
pub(super) mod supervisor;
