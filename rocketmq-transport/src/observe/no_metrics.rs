//! No-op replacements for `metrics.rs`, used when the `metrics` feature is disabled.

use std::{marker::PhantomData, time::Duration};

use crate::{
    core::{
        budget::Class,
        failure::{CloseCause, RetireReason},
        pending::Phase,
        stage::StageClock,
    },
    error::TransportError,
};

#[derive(Clone, Debug)]
pub(crate) struct Metrics;

#[derive(Debug, Default)]
pub(crate) struct MeasuredRequest<'a>(PhantomData<&'a Metrics>);

impl Metrics {
    pub(crate) const fn new() -> Self {
        Self
    }

    #[inline(always)]
    pub(crate) const fn request(&self, _: Class, _: Option<&StageClock>) -> MeasuredRequest<'_> {
        MeasuredRequest(PhantomData)
    }

    #[inline(always)]
    pub(crate) const fn withdrawn(&self) {}

    pub(crate) const fn late(&self, _: Duration) {}

    pub(crate) const fn unsolicited(&self) {}

    pub(crate) const fn foreign(&self) {}

    pub(crate) const fn channel_opened(&self) {}

    pub(crate) const fn channel_closed(&self) {}

    pub(crate) const fn dial_failed(&self) {}

    pub(crate) const fn connected(&self, _: u64) {}

    pub(crate) const fn opened(&self) {}

    pub(crate) const fn retired(&self, _: RetireReason) {}

    pub(crate) const fn disconnected(&self, _: Phase, _: &CloseCause) {}
}

impl MeasuredRequest<'_> {
    #[inline(always)]
    pub(crate) const fn end(&mut self, _: Result<&StageClock, &TransportError>) {}
}
