//! The timeout, spans, message traces and log that apply to the handlers of one topic.

use std::{future::poll_fn, ops::Deref, pin::pin, sync::Arc, time::Duration};

use tracing::Instrument;

use super::message_log::MessageLog;
use crate::{
    consumer::settings::{BeforeProcess, ConsumerSettings},
    core::{
        ClientCore,
        trace::{MessageTrace, TracedProcessing},
    },
    message::received::ReceivedMessage,
    observe::{ConsumerObserver, ConsumerOperation, ErrorType, Propagation, SenderContext},
};

pub(crate) struct HandlerContext {
    pub(crate) operations: ConsumerObserver,
    pub(crate) log: Arc<MessageLog>,
    pub(crate) propagation: Propagation,
    pub(super) timeout: Duration,
    before_process: Option<BeforeProcess>,
    trace: Option<Arc<MessageTrace>>,
    group: Arc<str>,
}

impl HandlerContext {
    pub(crate) fn new(client: &ClientCore, settings: &ConsumerSettings) -> Self {
        let ConsumerSettings { group, topic, .. } = settings;
        Self {
            operations: ConsumerObserver::new(topic, group, client.propagation.span_level()),
            log: MessageLog::new(Arc::clone(group), Arc::clone(topic), client.tasks.clone()),
            propagation: client.propagation,
            timeout: settings.process_timeout,
            before_process: settings.before_process.clone(),
            trace: client.trace.clone(),
            group: Arc::clone(group),
        }
    }

    /// Runs the handler `process` in a span that describes the first of `messages`, and records a message
    /// trace for each of them.
    pub(super) async fn observe<E>(
        &self,
        messages: &[impl Deref<Target = ReceivedMessage>],
        sender: SenderContext,
        process: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let operation = self.operations.begin(ConsumerOperation::Process, messages.first().map(Deref::deref));
        sender.adopt(&operation.span);
        if messages.len() > 1 {
            self.propagation.link(&operation.span, messages);
        }
        if let Some(complete) = &self.before_process {
            messages.iter().for_each(|message| complete(message, &operation.span));
        }
        let trace =
            |message: &_| TracedProcessing::begin(self.trace.as_ref(), &self.group, Deref::deref(message));
        let traced =
            if self.trace.is_some() { messages.iter().filter_map(trace).collect() } else { Vec::new() };
        let mut process = pin!(process.instrument(operation.span.clone()));
        let result = poll_fn(|cx| sender.in_scope(|| process.as_mut().poll(cx))).await;
        traced.iter().for_each(|traced| traced.end(result.is_ok()));
        operation.end(&result.as_ref().map_err(|_| ProcessFailed));
        result
    }
}

/// Marks a handler error in spans and metrics.
struct ProcessFailed;

impl ErrorType for ProcessFailed {
    fn error_type(&self) -> Option<&'static str> {
        Some("failed")
    }
}
