//! Trace records for the start and end of a message's processing.

use std::sync::Arc;

use super::{record::ProcessingTrace, sender::MessageTrace};
use crate::message::received::ReceivedMessage;

/// A message whose processing is recorded.
#[derive(Debug)]
pub(crate) struct TracedProcessing {
    trace: Arc<MessageTrace>,
    processing: ProcessingTrace,
}

impl TracedProcessing {
    /// Records that the application begins to process `message`. `None` if tracing is off, if the message is
    /// itself from the trace topic, or if its broker has disabled traces.
    pub(crate) fn begin(
        trace: Option<&Arc<MessageTrace>>,
        group: &Arc<str>,
        message: &ReceivedMessage,
    ) -> Option<Self> {
        let trace = trace.filter(|trace| trace.includes(message.topic()))?;
        let (processing, record) = ProcessingTrace::begin(group, message)?;
        trace.add(record);
        Some(Self { trace: Arc::clone(trace), processing })
    }

    /// Records the end.
    pub(crate) fn end(&self, is_success: bool) {
        self.trace.add(self.processing.end(is_success));
    }
}
