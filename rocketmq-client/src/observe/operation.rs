//! The names of consumer operations and error kinds in metric labels and spans.

/// An operation of a consumer, which has spans and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumerOperation {
    Receive,
    Process,
    Ack,
    RetryAfter,
    Extend,
}

impl ConsumerOperation {
    #[cfg(feature = "metrics")]
    pub(crate) const ALL: [Self; 5] =
        [Self::Receive, Self::Process, Self::Ack, Self::RetryAfter, Self::Extend];

    /// The name of the corresponding method.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Receive => "receive",
            Self::Process => "process",
            Self::Ack => "ack",
            Self::RetryAfter => "retry_after",
            Self::Extend => "extend",
        }
    }
}

/// An error with a kind.
pub(crate) trait ErrorType {
    /// The kind, out of a small fixed set. `None` if the error only says that the consumer was closed.
    fn error_type(&self) -> Option<&'static str>;
}
