//! Processing messages with a function of the application, for the consumers that have `run`.

pub(super) mod error;
pub(super) mod message_log;
pub(super) mod observed_process;
pub(super) mod report;
pub(super) mod run;
mod tasks;
