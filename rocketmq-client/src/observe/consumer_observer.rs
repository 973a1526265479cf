//! The operations of one consumer, as operators see them.

use std::{sync::Arc, thread};

use tracing::{Level, Span};

#[cfg(feature = "metrics")]
use super::metrics::{ConsumerMetrics, Stopwatch};
#[cfg(not(feature = "metrics"))]
use super::no_metrics::{ConsumerMetrics, Stopwatch};
use super::{
    operation::{ConsumerOperation, ErrorType},
    span,
};
use crate::message::received::ReceivedMessage;

/// Shows the operations of a consumer to operators. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ConsumerObserver(Arc<ObservedConsumer>);

#[derive(Debug)]
struct ObservedConsumer {
    topic: Arc<str>,
    group: Arc<str>,
    metrics: ConsumerMetrics,
}

/// An operation that has begun. If it is dropped before its [`end`](Self::end), it was cancelled and is not measured.
#[derive(Debug)]
#[must_use]
pub(crate) struct ObservedOperation<'a> {
    observer: &'a ConsumerObserver,
    operation: ConsumerOperation,
    pub(crate) span: Span,
    stopwatch: Stopwatch,
}

/// An operation that goes on without a future.
#[derive(Debug)]
pub(crate) struct DetachedOperation {
    operation: ConsumerOperation,
    pub(crate) span: Span,
    stopwatch: Stopwatch,
}

impl ConsumerObserver {
    pub(crate) fn new(topic: &Arc<str>, group: &Arc<str>) -> Self {
        let (topic, group) = (Arc::clone(topic), Arc::clone(group));
        let metrics = ConsumerMetrics::new(Arc::clone(&topic), Arc::clone(&group));
        Self(Arc::new(ObservedConsumer { topic, group, metrics }))
    }

    /// Begins an operation, for `message` if it is known.
    pub(crate) fn begin(
        &self,
        operation: ConsumerOperation,
        message: Option<&ReceivedMessage>,
    ) -> ObservedOperation<'_> {
        let span = span::consumer(operation, &self.0.topic, &self.0.group, message);
        ObservedOperation { observer: self, operation, span, stopwatch: self.0.metrics.start(operation) }
    }

    /// Begins the call of a handler with a span at the level `INFO`, which the usual filters keep in a trace.
    pub(crate) fn begin_traced(&self, message: Option<&ReceivedMessage>) -> ObservedOperation<'_> {
        let operation = ConsumerOperation::Process;
        let span = span::process(Level::INFO, &self.0.topic, Some(&self.0.group), message);
        ObservedOperation { observer: self, operation, span, stopwatch: self.0.metrics.start(operation) }
    }

    /// Begins an operation that is [resumed](Self::resume) for its end.
    pub(crate) fn begin_detached(
        &self,
        operation: ConsumerOperation,
        message: &ReceivedMessage,
    ) -> DetachedOperation {
        let span = span::consumer(operation, &self.0.topic, &self.0.group, Some(message));
        DetachedOperation { operation, span, stopwatch: self.0.metrics.start(operation) }
    }

    pub(crate) fn resume(&self, detached: DetachedOperation) -> ObservedOperation<'_> {
        let DetachedOperation { operation, span, stopwatch } = detached;
        ObservedOperation { observer: self, operation, span, stopwatch }
    }

    /// Counts a message that is passed to the application.
    pub(crate) fn consumed(&self) {
        self.0.metrics.consumed();
    }
}

impl ObservedOperation<'_> {
    /// Adds the message to the span of an operation that has begun without it.
    pub(crate) fn add_message(&self, message: &ReceivedMessage) {
        span::add_message(&self.span, message);
    }

    /// Ends the operation with its result.
    pub(crate) fn end<T>(self, result: &Result<T, impl ErrorType>) {
        match result {
            Ok(_) => self.record(None),
            Err(error) => error.error_type().into_iter().for_each(|kind| self.record(Some(kind))),
        }
    }

    fn record(&self, error: Option<&'static str>) {
        if let Some(kind) = error {
            span::add_error(&self.span, kind);
        }
        self.observer.0.metrics.ended(self.operation, self.stopwatch, error);
    }
}

impl Drop for ObservedOperation<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.record(Some("panicked"));
        }
    }
}
