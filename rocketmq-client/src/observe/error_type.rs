//! The kind of an error, for labels and spans.

use crate::error::operation::OperationError;

/// An error with a kind.
pub(crate) trait ErrorType {
    /// The kind, out of a small fixed set. `None` if the error only says that the consumer was closed.
    fn error_type(&self) -> Option<&'static str>;
}

impl OperationError {
    /// The identifier of the kind, as in docs/errors.md.
    pub(crate) fn code_id(&self) -> &'static str {
        match self {
            Self::Transport(error) => error.code_id(),
            Self::Answer { .. } => "RMQ-C08",
            Self::Unreadable { .. } => "RMQ-C09",
            Self::NoNameServerList { .. } => "RMQ-C05",
            Self::Silent { .. } => "RMQ-T01",
        }
    }
}
