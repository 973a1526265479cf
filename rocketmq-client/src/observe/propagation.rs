//! Propagating the OpenTelemetry trace context through message properties.

use std::ops::Deref;

use opentelemetry::{
    Context,
    global::get_text_map_propagator,
    propagation::{Extractor, Injector, TextMapPropagator},
    trace::TraceContextExt as _,
};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::{Level, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use super::span;
use crate::message::{Message, received::ReceivedMessage};

/// Whether a client propagates trace contexts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Propagation {
    is_on: bool,
}

impl Propagation {
    pub(crate) const ON: Self = Self { is_on: true };

    pub(crate) const fn is_on(self) -> bool {
        self.is_on
    }

    /// The level of the spans of sends and handlers. The usual filters keep `INFO` in a trace.
    pub(crate) const fn span_level(self) -> Level {
        if self.is_on { Level::INFO } else { Level::DEBUG }
    }

    /// Adds the current context to `messages`.
    pub(crate) fn inject(self, messages: &mut [Message]) {
        if self.is_on {
            let context = Some(Span::current().context()).filter(is_traced).unwrap_or_else(Context::current);
            with_propagator(|it| {
                messages.iter_mut().for_each(|message| it.inject_context(&context, &mut Outgoing(message)))
            });
        }
    }

    /// The bytes by which a message grows if a send is started now.
    pub(crate) fn added_bytes(self) -> usize {
        if !self.is_on {
            return 0;
        }
        let mut probe = [Message::new("", "")];
        let before = probe[0].properties_bound();
        self.inject(&mut probe);
        probe[0].properties_bound() - before + NEW_TRACE_BYTES
    }

    /// The context of the first of `messages`.
    pub(crate) fn extract(self, messages: &[impl Deref<Target = ReceivedMessage>]) -> SenderContext {
        SenderContext(
            messages.first().filter(|_| self.is_on).and_then(|first| context_of(first)).map(Box::new),
        )
    }

    /// Links `span` to the send of each of `messages`.
    pub(crate) fn link(self, span: &Span, messages: &[impl Deref<Target = ReceivedMessage>]) {
        if self.is_on && !span.is_disabled() {
            let contexts = messages.iter().filter_map(|message| context_of(message));
            contexts.for_each(|context| span.add_link(context.span().span_context().clone()));
        }
    }
}

/// The context in which a message was sent, if it has one.
pub(crate) struct SenderContext(Option<Box<Context>>);

impl SenderContext {
    /// Makes `span`, which has not been entered, a child of the send.
    pub(crate) fn adopt(&self, span: &Span) {
        if let Some(context) = &self.0 {
            // It fails only if no layer exports the span.
            let _ = span.set_parent(Context::clone(context));
        }
    }

    /// Calls `function`. The spans that it creates are in the trace, even if a filter has disabled the
    /// client's spans.
    #[inline]
    pub(crate) fn in_scope<T>(&self, function: impl FnOnce() -> T) -> T {
        let _attached = self.0.as_ref().map(|context| Context::clone(context).attach());
        function()
    }
}

impl ReceivedMessage {
    /// Returns a new `process` span at the `INFO` level, which continues the trace in which the message was
    /// sent. If the message carries no trace context, the span is a child of the current span.
    ///
    /// Use this for a message from `receive`, or for an individual message in a batch. With
    /// [`ClientBuilder::opentelemetry`](crate::ClientBuilder::opentelemetry), a `run` handler already runs in
    /// such a span.
    ///
    /// Requires the `opentelemetry` feature.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use tracing::Instrument;
    ///
    /// # async fn bill(_: &[u8]) {}
    /// # async fn doc(consumer: rocketmq_client::GroupConsumer) -> Result<(), rocketmq_client::ReceiveError> {
    /// let order = consumer.receive().await?;
    /// bill(order.body()).instrument(order.span()).await;
    /// order.ack();
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn span(&self) -> Span {
        let span = span::process(Level::INFO, self.topic(), None, Some(self));
        Propagation::ON.extract(&[self]).adopt(&span);
        span
    }
}

fn context_of(message: &ReceivedMessage) -> Option<Context> {
    Some(with_propagator(|it| it.extract_with_context(&Context::new(), &Incoming(message)))).filter(is_traced)
}

fn is_traced(context: &Context) -> bool {
    context.span().span_context().is_valid()
}

/// Uses W3C Trace Context unless the application has set a propagator, since OpenTelemetry's default carries
/// nothing.
fn with_propagator<T>(mut function: impl FnMut(&dyn TextMapPropagator) -> T) -> T {
    get_text_map_propagator(|global| match global.fields().next() {
        Some(_) => function(global),
        None => function(&TraceContextPropagator::new()),
    })
}

struct Outgoing<'a>(&'a mut Message);

impl Injector for Outgoing<'_> {
    fn set(&mut self, key: &str, value: String) {
        // Ignore the error: empty values, which `tracestate` usually is, are not valid properties.
        let _ = self.0.set_property(key, value);
    }
}

struct Incoming<'a>(&'a ReceivedMessage);

impl Extractor for Incoming<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.property(key)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.properties().map(|(name, _)| name).collect()
    }
}

/// The space reserved for the context of a trace that the send itself starts. A W3C context takes 68 bytes.
const NEW_TRACE_BYTES: usize = 256;
