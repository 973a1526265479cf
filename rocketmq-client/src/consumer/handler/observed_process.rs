//! Processing a message, as others than the consumer observe it.

use std::{future::Future, sync::Arc};

use tracing::{Instrument, Span};

use crate::{
    core::trace_topic::{MessageTrace, TracedProcessing},
    message::received::ReceivedMessage,
    observe::{ConsumerObserver, ConsumerOperation, ErrorType},
};

/// A function of the application that completes the span in which a message is processed.
pub(crate) type BeforeProcess = Arc<dyn Fn(&ReceivedMessage, &Span) + Send + Sync>;

/// Shows the processing of messages to operators, and the messages to the function that the application has set.
#[derive(Clone)]
pub(crate) struct ProcessObserver {
    observer: ConsumerObserver,
    before_process: Option<BeforeProcess>,
    trace: Option<Arc<MessageTrace>>,
    group: Arc<str>,
}

impl ProcessObserver {
    pub(crate) fn new(
        observer: ConsumerObserver,
        group: Arc<str>,
        before_process: Option<BeforeProcess>,
        trace: Option<Arc<MessageTrace>>,
    ) -> Self {
        Self { observer, before_process, trace, group }
    }

    /// Runs `process` for `message` in a span.
    pub(crate) async fn observe<E>(
        &self,
        message: &ReceivedMessage,
        process: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let processing = self.observer.begin(ConsumerOperation::Process, Some(message));
        if let Some(complete) = &self.before_process {
            complete(message, &processing.span);
        }
        let traced = TracedProcessing::begin(self.trace.as_ref(), &self.group, message).map(Box::new);
        let result = process.instrument(processing.span.clone()).await;
        if let Some(traced) = traced {
            traced.end(result.is_ok());
        }
        processing.end(&result.as_ref().map_err(|_| ProcessFailed));
        result
    }
}

/// The function of the application has returned an error.
struct ProcessFailed;

impl ErrorType for ProcessFailed {
    fn error_type(&self) -> Option<&'static str> {
        Some("failed")
    }
}
