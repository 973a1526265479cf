//! The kind of an error, for labels and spans.

/// An error with a kind.
pub(crate) trait ErrorType {
    /// The kind, out of a small fixed set. `None` if the error only says that the consumer was closed.
    fn error_type(&self) -> Option<&'static str>;
}
