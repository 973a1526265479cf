//! Deprecated aliases for renamed public items.

#![expect(deprecated, reason = "the earlier items use each other")]

use std::hash::Hash;

use tokio::time::Instant;

#[cfg(feature = "test-support")]
use crate::test_support::{Network, ScriptedPeer, ScriptedSigner};
use crate::{
    error::TransportError,
    io::stream::WriteReport,
    observe::{LogDecision, LogThrottle, Suppressed},
};

#[doc(hidden)]
#[deprecated(note = "use `WriteReport`")]
pub type Acceptance = WriteReport;

#[doc(hidden)]
#[deprecated(note = "use `Suppressed`")]
pub type Fold<K, S> = Suppressed<K, S>;

#[doc(hidden)]
#[deprecated(note = "use `LogThrottle`")]
pub type Storm<K, S> = LogThrottle<K, S>;

#[doc(hidden)]
#[deprecated(note = "use `LogDecision`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<S> {
    Pass(S),
    Opened(Instant),
    Folded,
}

impl<K: Clone + Eq + Hash, S> LogThrottle<K, S> {
    #[doc(hidden)]
    #[deprecated(note = "use `record`")]
    pub fn note(&self, key: K, sample: S, now: Instant) -> Verdict<S> {
        match self.record(key, sample, now) {
            LogDecision::Write(sample) => Verdict::Pass(sample),
            LogDecision::Suppress { report_at } => report_at.map_or(Verdict::Folded, Verdict::Opened),
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `take_due`")]
    pub fn folds(&self, now: Instant) -> (Vec<Suppressed<K, S>>, Option<Instant>) {
        self.take_due(now)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `take_all`")]
    pub fn drain(&self) -> Vec<Suppressed<K, S>> {
        self.take_all()
    }
}

impl TransportError {
    #[doc(hidden)]
    #[deprecated(note = "use `received_since_written`")]
    pub fn heard_since_written(&self) -> Option<bool> {
        self.received_since_written()
    }
}

#[cfg(feature = "test-support")]
impl Network {
    #[doc(hidden)]
    #[deprecated(note = "use `set_write_report`")]
    pub fn set_acceptance(&self, acceptance: WriteReport) {
        self.set_write_report(acceptance);
    }
}

#[cfg(feature = "test-support")]
impl<S> ScriptedPeer<S> {
    #[doc(hidden)]
    #[deprecated(note = "use `drop`")]
    pub fn cut(self) {
        drop(self);
    }
}

#[cfg(feature = "test-support")]
impl ScriptedSigner {
    #[doc(hidden)]
    #[deprecated(note = "use `calls`")]
    pub fn asked(&self) -> usize {
        self.calls()
    }
}
