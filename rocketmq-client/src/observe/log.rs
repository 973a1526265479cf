//! The log lines of failed operations. Bodies, properties, keys and secrets are never part of them.

mod repeated;
mod warned;

use std::{fmt, sync::Arc};

use rocketmq_transport::{
    Code, Excerpt, FailureKey, FailureLine, LogDecision, LogThrottle, Peer, Suppressed, Transport,
    TransportError, log_failure,
};
use tokio::time::{Instant, sleep_until};

use self::{repeated::LoggedBrokers, warned::WrittenWarnings};
use crate::{
    address::{AddressTranslation, AnnouncedAddress},
    compatibility::Feature,
    runtime::tasks::{BackgroundTasks, is_runtime_ending},
};

/// Logs the failed operations of one client.
///
/// The first few failures with the same [`Key`] and reason are logged individually. Further ones are
/// aggregated into one line, with their count and the latest as a sample. That line is written after a
/// second, and then at growing intervals while the failures continue. [`flush`](Self::flush), or dropping the
/// last handle, writes it immediately. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct FailureLogger(Arc<LoggerState>);

#[derive(Debug)]
struct LoggerState {
    throttle: LogThrottle<Key, Box<dyn FailedOperation>>,
    repeated: LoggedBrokers,
    warned: WrittenWarnings,
    transport: Transport,
    addresses: AddressTranslation,
    tasks: BackgroundTasks,
}

/// What failures must have in common, besides their reason, to be aggregated into one line.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    operation: &'static str,
    line: FailureKey,
    /// The brokers behind a proxy have the same peer.
    broker: Option<Box<str>>,
    response_code: Option<Code>,
}

/// A failed operation. Its `Display` text is the reason.
pub(crate) trait FailedOperation: fmt::Display + fmt::Debug + Send + Sync {
    /// The name of the operation in the message, such as `send`.
    fn name(&self) -> &'static str;

    /// The transport-level log fields.
    fn line(&self) -> FailureLine<'_>;

    /// The status with which the broker has refused the operation. Default: none.
    fn response_code(&self) -> Option<Code> {
        None
    }

    /// The number of messages that have failed, if the operation is a send. Default: none.
    fn messages(&self) -> Option<u64> {
        None
    }

    /// The client-level log fields. Default: none.
    fn client_fields(&self) -> ClientFields<'_> {
        ClientFields::default()
    }
}

/// The fields that the client adds to a line. Those that are `None` are left out.
#[derive(Debug, Default)]
pub(crate) struct ClientFields<'a> {
    pub(crate) broker: Option<&'a str>,
    pub(crate) topic: Option<&'a str>,
    pub(crate) queue_id: Option<u32>,
    pub(crate) attempt: Option<u32>,
    /// The message's id, if the message may have been stored.
    pub(crate) message_id: Option<&'a str>,
}

impl FailureLogger {
    /// Creates a logger for `transport`'s requests. Aggregated lines are written by a task spawned on
    /// `tasks`.
    pub(crate) fn new(transport: Transport, addresses: AddressTranslation, tasks: BackgroundTasks) -> Self {
        let throttle = LogThrottle::new();
        let repeated = LoggedBrokers::default();
        Self(Arc::new(LoggerState {
            throttle,
            repeated,
            warned: WrittenWarnings::default(),
            transport,
            addresses,
            tasks,
        }))
    }

    /// Logs a failed operation.
    pub(crate) fn record(&self, failed: impl FailedOperation + 'static) {
        let key = Key {
            operation: failed.name(),
            line: failed.line().key(),
            broker: failed.client_fields().broker.map(Into::into),
            response_code: failed.response_code(),
        };
        let cause = failed.to_string();
        let messages = failed.messages().unwrap_or(0);
        match self.0.throttle.record_weighted(key, &cause, Box::new(failed), messages, Instant::now()) {
            LogDecision::Write(failed) => {
                let in_flight = self.0.in_flight(failed.line().peer);
                let counts = Counts { in_flight, messages: failed.messages(), folded: None };
                write(&*failed, &format!("{} failed: {cause}", failed.name()), counts);
            }
            LogDecision::Suppress { report_at: Some(due) } => {
                let report = PendingReport { log: self.clone(), due };
                self.0.tasks.spawn(async move {
                    sleep_until(due).await;
                    drop(report);
                });
            }
            LogDecision::Suppress { report_at: None } => {}
        }
    }

    /// Logs the failure of one of the client's own requests, such as a heartbeat. A failure during
    /// the shutdown of the runtime is no fault, and is not logged.
    pub(crate) fn record_request(&self, error: &TransportError) {
        if is_runtime_ending() {
            return;
        }
        self.record(FailedRequest { announced: self.0.addresses.announced(error), error: error.clone() });
    }

    /// Rate-limits logging for an operation that is retried until it succeeds. Returns true at most once a
    /// minute per `subject`, such as a broker.
    pub(crate) fn is_due(&self, subject: &str) -> bool {
        // Runtime shutdown makes such operations fail in arbitrary ways, none of which is a fault of the
        // broker.
        self.0.repeated.is_due(subject, Instant::now()) && !is_runtime_ending()
    }

    /// Whether to warn that `broker` lacks `feature`, as [`is_first_of`](Self::is_first_of).
    pub(crate) fn is_first(&self, feature: &Feature, broker: &str) -> bool {
        self.is_first_of(feature.name, broker)
    }

    /// Whether to write the `warning` about `subject`, such as a broker. True only the first time, unless
    /// [`WrittenWarnings`] has overflowed since.
    pub(crate) fn is_first_of(&self, warning: &'static str, subject: &str) -> bool {
        self.0.warned.is_first(warning, subject)
    }

    /// Writes the aggregated lines now.
    pub(crate) fn flush(&self) {
        self.0.flush();
    }
}

impl LoggerState {
    fn flush(&self) {
        self.throttle.take_all().iter().for_each(write_suppressed);
    }

    /// The number of requests in flight at `peer`. Only computed when a line is written, because it visits
    /// every peer.
    fn in_flight(&self, peer: Option<&Peer>) -> Option<u64> {
        let usage = self.transport.usage();
        usage.peers.iter().find(|usage| Some(&usage.peer) == peer).map(|usage| usage.pending)
    }
}

impl Drop for LoggerState {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Writes the aggregated lines when it is dropped: at `due`, or earlier if the task's runtime shuts down.
struct PendingReport {
    log: FailureLogger,
    due: Instant,
}

impl Drop for PendingReport {
    fn drop(&mut self) {
        let now = Instant::now();
        if now < self.due {
            self.log.flush();
        } else {
            self.log.0.throttle.take_due(now).0.iter().for_each(write_suppressed);
        }
    }
}

/// The failure of one of the client's own requests.
#[derive(Debug)]
struct FailedRequest {
    error: TransportError,
    announced: Option<AnnouncedAddress>,
}

impl FailedOperation for FailedRequest {
    fn name(&self) -> &'static str {
        "request"
    }

    fn line(&self) -> FailureLine<'_> {
        FailureLine::of(&self.error)
    }
}

impl fmt::Display for FailedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.reason().fmt(f)?;
        self.announced.as_ref().map_or(Ok(()), |announced| announced.fmt(f))
    }
}

fn write_suppressed(suppressed: &Suppressed<Key, Box<dyn FailedOperation>>) {
    let Suppressed { key, count, weight, sample, has_mixed_causes, .. } = suppressed;
    let message = match (has_mixed_causes, key.response_code) {
        _ if *count == 1 => format!("{} failed: {sample}", key.operation),
        (false, _) => format!("{count} more requests failed like this one: {sample}"),
        (true, Some(code)) => {
            format!("{count} more requests failed: the broker answered {code}: various causes")
        }
        (true, None) => format!("{count} more requests failed: various causes"),
    };
    let messages = sample.messages().and(Some(*weight));
    write(&**sample, &message, Counts { in_flight: None, messages, folded: (*count > 1).then_some(*count) });
}

/// The counts in a line. Those that are `None` are left out.
struct Counts {
    /// The requests in flight at the peer.
    in_flight: Option<u64>,
    /// The messages of all the sends that the line reports.
    messages: Option<u64>,
    /// The similar failures that the line aggregates.
    folded: Option<u64>,
}

fn write(failed: &dyn FailedOperation, message: &str, Counts { in_flight, messages, folded }: Counts) {
    let mut line = failed.line();
    (line.in_flight, line.folded) = (in_flight, folded);
    let ClientFields { broker, topic, queue_id, attempt, message_id } = failed.client_fields();
    let [broker, topic] = [broker, topic].map(|name| name.map(|name| Excerpt::name(name).into_cow()));
    log_failure!(
        line,
        message,
        broker = broker.as_deref(),
        topic = topic.as_deref(),
        queue_id = queue_id,
        attempt = attempt,
        message_id = message_id,
        messages = messages,
    );
}
