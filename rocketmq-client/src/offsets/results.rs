//! The results of one call.

use std::{error::Error, fmt, sync::Arc, time::Duration};

use rocketmq_transport::{Certainty, Stage};

use super::{
    error::{OffsetError, OffsetStage},
    fan_out::Outcomes,
};
use crate::{
    address::AnnouncedAddress, cluster::requests::retry::combined, message::queue::MessageQueue,
    observe::count_offset_timeouts,
};

/// The results of one call: one per queue, in the order in which the queues were passed in.
///
/// A queue that fails does not affect the others, so the results are useful even if they are incomplete.
#[derive(Clone, Debug)]
#[must_use]
pub struct OffsetResults<T> {
    results: Vec<(MessageQueue, Result<T, OffsetError>)>,
    failures: Option<OffsetsError>,
}

impl<T> OffsetResults<T> {
    /// Converts the outcomes with `value`.
    pub(super) fn new(timeout: Duration, outcomes: Outcomes, value: impl Fn(Option<i64>) -> T) -> Self {
        let failures = OffsetsError::new(&outcomes, timeout);
        let queues = outcomes.queues.into_iter();
        Self { results: queues.map(|(queue, outcome)| (queue, outcome.map(&value))).collect(), failures }
    }

    /// Counts the queues that have timed out. Unlike the log line, the metric is not rate-limited.
    pub(super) fn measure(&self, operation: &'static str) {
        let Some(failures) = &self.failures else { return };
        for stage in STAGES {
            count_offset_timeouts(operation, stage.name(), failures.expired(stage));
        }
    }

    /// Logs one line if some queues have failed and `is_logged` returns true for the first failed queue's
    /// broker.
    pub(super) fn log(&self, operation: &'static str, group: Option<&str>, is_logged: impl Fn(&str) -> bool) {
        let Some(failures) = &self.failures else { return };
        if failures.0.sample.first().is_none_or(|(queue, _)| is_logged(queue.broker())) {
            failures.log(operation, group);
        }
    }

    /// The results in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&MessageQueue, Result<&T, &OffsetError>)> {
        self.results.iter().map(|(queue, result)| (queue, result.as_ref()))
    }

    /// The number of queues.
    #[must_use]
    pub fn len(&self) -> usize {
        self.results.len()
    }

    /// Whether no queue was passed in.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.results.is_empty()
    }

    /// Returns the values of all queues.
    ///
    /// # Errors
    ///
    /// Fails if any queue failed. The error says how many did, and why.
    pub fn into_complete(self) -> Result<Vec<(MessageQueue, T)>, OffsetsError> {
        match self.failures {
            Some(failures) => Err(failures),
            None => Ok(self
                .results
                .into_iter()
                .filter_map(|(queue, result)| Some((queue, result.ok()?)))
                .collect()),
        }
    }
}

impl OffsetResults<()> {
    /// The results of a consumer's commit that took `elapsed`, if not all of them come from brokers.
    pub(crate) fn of_commit(
        results: impl Iterator<Item = (MessageQueue, Result<(), OffsetError>)>,
        elapsed: Duration,
    ) -> Self {
        let queues = results.map(|(queue, result)| (queue, result.map(|()| None))).collect();
        Self::new(elapsed, Outcomes { queues, route: Duration::ZERO, elapsed, announced: None }, drop)
    }
}

impl<T> IntoIterator for OffsetResults<T> {
    type Item = (MessageQueue, Result<T, OffsetError>);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.results.into_iter()
    }
}

/// A summary of the queues that failed in one call. Cheap to clone.
///
/// The `Display` output includes the causes of the first five failures, so `source` returns `None`. The call
/// logs it as the event `offset_requests_failed`, which consumers rate-limit or omit for their own calls.
///
/// For example, "32 of 64 queues have failed after 5000 ms (24 queued, 8 reading)" counts the queues by
/// [`OffsetStage`]. A broker has left 8 requests unanswered, which is `max_reads_per_broker`, and its other
/// queues have waited for those. It is frozen or unreachable, so a longer timeout would not help.
#[derive(Clone)]
pub struct OffsetsError(Arc<Summary>);

#[derive(Debug)]
struct Summary {
    queues: usize,
    not_started: usize,
    queued: usize,
    reading: usize,
    /// Failures other than expired deadlines.
    failed: usize,
    stage: Stage,
    certainty: Certainty,
    sample: Vec<(MessageQueue, OffsetError)>,
    route: Duration,
    elapsed: Duration,
    timeout: Duration,
    announced: Option<AnnouncedAddress>,
}

impl OffsetsError {
    /// `None` if no queue has failed.
    fn new(outcomes: &Outcomes, timeout: Duration) -> Option<Self> {
        let failures =
            || outcomes.queues.iter().filter_map(|(queue, outcome)| Some((queue, outcome.as_ref().err()?)));
        failures().next()?;
        let expired = |stage| {
            failures()
                .filter(|(_, error)| matches!(error, OffsetError::DeadlineExpired(at) if *at == stage))
                .count()
        };
        let [not_started, queued, reading] = STAGES.map(expired);
        Some(Self(Arc::new(Summary {
            queues: outcomes.queues.len(),
            not_started,
            queued,
            reading,
            failed: failures().count() - not_started - queued - reading,
            stage: failures().map(|(_, error)| error.stage()).max()?,
            certainty: failures().map(|(_, error)| error.certainty()).reduce(combined)?,
            sample: failures().take(SAMPLE).map(|(queue, error)| (queue.clone(), error.clone())).collect(),
            route: outcomes.route,
            elapsed: outcomes.elapsed,
            timeout,
            announced: outcomes.announced.clone(),
        })))
    }

    /// The number of queues whose deadline expired in `stage`.
    #[must_use]
    pub fn expired(&self, stage: OffsetStage) -> usize {
        match stage {
            OffsetStage::NotStarted => self.0.not_started,
            OffsetStage::Queued => self.0.queued,
            OffsetStage::Reading => self.0.reading,
        }
    }

    /// The number of queues that failed for a reason other than a timeout.
    #[must_use]
    pub fn failed(&self) -> usize {
        self.0.failed
    }

    fn log(&self, operation: &'static str, group: Option<&str>) {
        let Summary { queues, not_started, queued, reading, failed, route, elapsed, timeout, .. } = &*self.0;
        let ms = |duration: &Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        tracing::warn!(
            target: "rocketmq::request", event = "offset_requests_failed", group, operation, queues,
            not_started, queued, reading, failed, budget_ms = ms(timeout), elapsed_ms = ms(elapsed),
            route_ms = ms(route),
            "offsets failed: {self}"
        );
    }

    /// The stable identifier of the failure: `RMQ-C20`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C20"
    }

    /// The furthest stage that any failed queue reached.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.0.stage
    }

    /// Whether a broker may have carried out the operation for a failed queue. Other queues may have
    /// succeeded.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        self.0.certainty
    }
}

impl fmt::Display for OffsetsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { queues, not_started, queued, reading, failed, sample, .. } = &*self.0;
        let missing = not_started + queued + reading + failed;
        write!(f, "{missing} of {queues} queues have failed after {} ms", self.0.elapsed.as_millis())?;
        let counts =
            [(not_started, "not started"), (queued, "queued"), (reading, "reading"), (failed, "failed")];
        for (index, (count, name)) in counts.into_iter().filter(|(count, _)| **count > 0).enumerate() {
            write!(f, "{}{count} {name}", if index == 0 { " (" } else { ", " })?;
        }
        f.write_str(")")?;
        for (index, (queue, error)) in sample.iter().enumerate() {
            write!(f, "{}{queue} {error}", if index == 0 { ": " } else { ", " })?;
        }
        if missing > sample.len() {
            write!(f, " and {} more", missing - sample.len())?;
        }
        self.0.announced.as_ref().map_or(Ok(()), |announced| announced.fmt(f))
    }
}

impl fmt::Debug for OffsetsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OffsetsError({self})")
    }
}

impl Error for OffsetsError {}

const STAGES: [OffsetStage; 3] = [OffsetStage::NotStarted, OffsetStage::Queued, OffsetStage::Reading];
/// The maximum number of queues listed in an error message.
const SAMPLE: usize = 5;
