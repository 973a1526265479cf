//! What is around the handlers of one topic: their time limit, spans, traces and log.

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
    observe::{
        ConsumerObserver, ConsumerOperation, DetachedOperation, ErrorType, ObservedOperation, Propagation,
        SenderContext,
    },
};

pub(crate) struct HandlerContext {
    pub(crate) operations: ConsumerObserver,
    pub(crate) log: Arc<MessageLog>,
    pub(super) propagation: Propagation,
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

    /// Begins the span of a handler, which names the first of its `messages`, and their traces.
    #[inline]
    pub(super) fn observe(
        &self,
        messages: &[impl Deref<Target = ReceivedMessage>],
        sender: SenderContext,
    ) -> Observation<ObservedOperation<'_>> {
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
        Observation { operation, sender, traced }
    }

    /// Runs the rest of a handler whose first poll has not ended it.
    pub(super) async fn resume<E>(
        &self,
        Observation { operation, sender, traced }: Observation,
        process: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let observation = Observation { operation: self.operations.resume(operation), sender, traced };
        let mut process = pin!(process.instrument(observation.operation.span.clone()));
        let result = poll_fn(|cx| observation.sender.in_scope(|| process.as_mut().poll(cx))).await;
        observation.end(&result);
        result
    }
}

/// What shows a handler in progress to operators.
pub(super) struct Observation<O = DetachedOperation> {
    operation: O,
    sender: SenderContext,
    traced: Vec<TracedProcessing>,
}

impl Observation<ObservedOperation<'_>> {
    #[inline]
    pub(super) fn in_scope<T>(&self, function: impl FnOnce() -> T) -> T {
        self.sender.in_scope(|| self.operation.span.in_scope(function))
    }

    #[inline]
    pub(super) fn end<E>(self, result: &Result<(), E>) {
        self.traced.iter().for_each(|traced| traced.end(result.is_ok()));
        self.operation.end(&result.as_ref().map_err(|_| ProcessFailed));
    }

    pub(super) fn detach(self) -> Observation {
        Observation { operation: self.operation.detach(), sender: self.sender, traced: self.traced }
    }
}

/// The function of the application has returned an error.
struct ProcessFailed;

impl ErrorType for ProcessFailed {
    fn error_type(&self) -> Option<&'static str> {
        Some("failed")
    }
}
