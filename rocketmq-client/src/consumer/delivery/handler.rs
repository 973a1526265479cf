//! Processing messages with a function of the application, for all kinds of consumer. `run.rs` has the loop that uses these parts.

pub(crate) mod call;
pub(crate) mod context;
pub(crate) mod error;
pub(crate) mod message_log;
pub(super) mod narrowing;
pub(crate) mod report;
pub(crate) mod supervisor;
pub(super) mod timer;
