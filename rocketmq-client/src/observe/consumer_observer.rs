//! Spans and metrics for one consumer's operations.

use std::{mem, sync::Arc, thread};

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

/// Records spans and metrics for a consumer's operations. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ConsumerObserver(Arc<ObservedConsumer>);

#[derive(Debug)]
struct ObservedConsumer {
    topic: Arc<str>,
    group: Arc<str>,
    /// The level of handler spans.
    process_level: Level,
    metrics: ConsumerMetrics,
}

/// An operation that has begun. If it is dropped before its [`end`](Self::end), it was cancelled and is not
/// measured.
#[derive(Debug)]
#[must_use]
pub(crate) struct ObservedOperation<'a> {
    observer: &'a ConsumerObserver,
    operation: ConsumerOperation,
    pub(crate) span: Span,
    stopwatch: Stopwatch,
}

/// An operation that does not borrow its observer.
#[derive(Debug)]
pub(crate) struct DetachedOperation {
    operation: ConsumerOperation,
    pub(crate) span: Span,
    stopwatch: Stopwatch,
}

impl ConsumerObserver {
    pub(crate) fn new(topic: &Arc<str>, group: &Arc<str>, process_level: Level) -> Self {
        let topic = Arc::clone(topic);
        let group = Arc::clone(group);
        let metrics = ConsumerMetrics::new(Arc::clone(&topic), Arc::clone(&group));
        Self(Arc::new(ObservedConsumer { topic, group, process_level, metrics }))
    }

    /// Begins an operation, for `message` if it is known.
    #[inline]
    pub(crate) fn begin(
        &self,
        operation: ConsumerOperation,
        message: Option<&ReceivedMessage>,
    ) -> ObservedOperation<'_> {
        let ObservedConsumer { topic, group, process_level, metrics } = &*self.0;
        let span = span::consumer(operation, *process_level, topic, group, message);
        ObservedOperation { observer: self, operation, span, stopwatch: metrics.start(operation) }
    }

    /// Begins a receive on a multi-topic consumer. This observer belongs to the first topic, which labels the
    /// metrics if no message arrives.
    pub(crate) fn begin_receive_without_topic(&self) -> ObservedOperation<'_> {
        let operation = ConsumerOperation::Receive;
        let span = span::receive_without_topic(&self.0.group);
        ObservedOperation { observer: self, operation, span, stopwatch: self.0.metrics.start(operation) }
    }

    /// Takes over an operation that has begun without a topic, and gives it the topic of this observer.
    pub(crate) fn adopt(&self, operation: ObservedOperation<'_>) -> ObservedOperation<'_> {
        span::add_topic(&operation.span, operation.operation, &self.0.topic);
        self.resume(operation.detach())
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

    /// Lets the operation outlive this borrow. [Resume](ConsumerObserver::resume) it to record its result.
    pub(crate) fn detach(mut self) -> DetachedOperation {
        let span = mem::replace(&mut self.span, Span::none());
        DetachedOperation { operation: self.operation, span, stopwatch: self.stopwatch }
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
