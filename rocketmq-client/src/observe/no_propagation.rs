//! A no-op replacement for `propagation.rs`, used without the `opentelemetry` feature.

use tracing::{Level, Span};

use crate::message::Message;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Propagation {}

impl Propagation {
    pub(crate) const fn is_on(self) -> bool {
        false
    }

    pub(crate) const fn span_level(self) -> Level {
        Level::DEBUG
    }

    pub(crate) const fn inject(self, _: &mut [Message]) {}

    pub(crate) const fn added_bytes(self) -> usize {
        0
    }

    pub(crate) const fn extract<M>(self, _: &[M]) -> SenderContext {
        SenderContext
    }

    pub(crate) const fn link<M>(self, _: &Span, _: &[M]) {}
}

pub(crate) struct SenderContext;

impl SenderContext {
    pub(crate) const fn adopt(&self, _: &Span) {}

    #[inline]
    pub(crate) fn in_scope<T>(&self, function: impl FnOnce() -> T) -> T {
        function()
    }
}
