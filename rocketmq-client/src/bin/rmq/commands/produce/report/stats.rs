//! Counts and latencies over all sends.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;
use rocketmq_transport::{Certainty, Stage};

use crate::output::json::micros;

/// Counts and latencies over all sends so far.
#[derive(Debug)]
pub(crate) struct SendStats {
    pub(crate) mode: SendMode,
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
    /// The bytes of the bodies of successful sends.
    pub(crate) bytes: u64,
    /// Counts of stored messages that were not replicated or flushed, by status.
    pub(crate) statuses: BTreeMap<&'static str, u64>,
    /// Failed sends by stage.
    pub(crate) stages: BTreeMap<Stage, u64>,
    /// Failed sends by certainty.
    pub(crate) certainties: BTreeMap<&'static str, u64>,
    /// The duration of successful sends in microseconds.
    pub(crate) latency: Histogram<u64>,
}

/// Whether a send has a response, which decides when it is successful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendMode {
    /// Successful if the broker responds that it has stored the message.
    Acknowledged,
    /// Successful if a socket has accepted the message.
    Oneway,
}

impl SendStats {
    pub(crate) fn new(mode: SendMode) -> Self {
        Self {
            mode,
            succeeded: 0,
            failed: 0,
            bytes: 0,
            statuses: BTreeMap::new(),
            stages: BTreeMap::new(),
            certainties: BTreeMap::new(),
            latency: Histogram::new_with_bounds(1, LONGEST_US, 3).expect("bounds and digits are in range"),
        }
    }

    /// Counts a successful send of a body of `bytes` bytes.
    pub(crate) fn add_success(&mut self, bytes: usize, elapsed: Duration) {
        self.succeeded += 1;
        self.bytes += bytes as u64;
        self.latency.saturating_record(micros(elapsed));
    }

    /// Counts a failed send.
    pub(crate) fn add_failure(&mut self, stage: Stage, certainty: Certainty) {
        self.failed += 1;
        *self.stages.entry(stage).or_default() += 1;
        *self.certainties.entry(certainty.as_str()).or_default() += 1;
    }

    /// The number of sends that have ended.
    pub(crate) const fn ended(&self) -> u64 {
        self.succeeded + self.failed
    }
}

/// Longer sends count as one hour.
const LONGEST_US: u64 = 3_600_000_000;
