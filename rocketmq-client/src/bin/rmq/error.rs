//! The failure of a subcommand, and the exit codes for it.

use std::fmt::Display;

use rocketmq_client::AdminError;

/// Why a subcommand failed.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The arguments are invalid. Nothing was done.
    Usage(String),
    /// The subcommand failed while it ran.
    Failed(String),
    /// The reader of standard output has closed it, as `head` does. That needs no text.
    OutputClosed,
}

impl CommandError {
    pub(crate) fn usage(reason: impl Display) -> Self {
        Self::Usage(reason.to_string())
    }

    pub(crate) fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }
}

impl From<AdminError> for CommandError {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::InvalidTopic(_) | AdminError::InvalidGroup | AdminError::InvalidReset(_) => {
                Self::usage(error)
            }
            _ => Self::failed(error),
        }
    }
}

/// The exit code if part of the work was not done.
pub(crate) const INCOMPLETE: u8 = 1;
/// The exit code for invalid arguments.
pub(crate) const USAGE: u8 = 2;
