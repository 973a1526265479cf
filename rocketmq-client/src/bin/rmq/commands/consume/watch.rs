//! Distinguishes an idle topic from an unreachable one.

use std::{collections::BTreeMap, time::Duration};

use rocketmq_client::{BrokerStatus, ConsumerStatus};
use rocketmq_transport::Excerpt;
use tokio::time::{Instant, sleep};

use crate::{error::CommandError, output::stderr};

/// Follows the status of a consumer.
pub(super) struct StatusWatch {
    status: Box<dyn Fn() -> ConsumerStatus>,
    /// The explanation to print when a broker never confirms that it is idle.
    silence: &'static str,
}

impl StatusWatch {
    pub(super) fn new(status: impl Fn() -> ConsumerStatus + 'static) -> Self {
        Self { status: Box::new(status), silence: "does not respond" }
    }

    /// For a consumer that waits for queue locks.
    pub(super) fn with_locks(self) -> Self {
        Self { silence: "does not respond, or another member still has the lock of a queue there", ..self }
    }

    /// Prints a line once a failure has lasted [`WARN_AFTER`], and another on recovery. Returns only if there
    /// is still no route after `route_timeout`.
    pub(super) async fn report(&self, route_timeout: Option<Duration>) -> CommandError {
        let began = Instant::now();
        // When the warning about a peer is due. `None` once it is printed.
        let mut failing = BTreeMap::<String, Option<Instant>>::new();
        loop {
            sleep(INTERVAL).await;
            let status = (self.status)();
            let now = Instant::now();
            if let Some(error) = &status.route_error
                && !status.has_route
                && route_timeout.is_some_and(|limit| began + limit <= now)
            {
                return CommandError::failed(error);
            }
            let route = ("the route".to_owned(), status.route_error.as_ref().map(ToString::to_string));
            let brokers = status
                .brokers
                .iter()
                .map(|broker| (name(broker), broker.error.as_ref().map(ToString::to_string)));
            let conflict = ("the topic".to_owned(), status.conflicts.first().map(ToString::to_string));
            for (peer, error) in brokers.chain([route, conflict]) {
                if let Some(error) = error {
                    let due = failing.entry(peer).or_insert(Some(now + WARN_AFTER));
                    if due.take_if(|due| *due <= now).is_some() {
                        stderr::print(&format!("warning: {error}; trying again"));
                    }
                } else if failing.remove(&peer) == Some(None) {
                    stderr::print(&format!("{peer} can be read now"));
                }
            }
        }
    }

    /// Waits for `limit`, and then until each broker has confirmed that it has no message.
    ///
    /// # Errors
    ///
    /// A peer cannot be asked, or a broker confirms nothing within [`CONFIRMATION_TIMEOUT`].
    pub(super) async fn idle(&self, limit: Duration) -> Result<(), CommandError> {
        sleep(limit).await;
        let expired = Instant::now();
        loop {
            self.check()?;
            let status = (self.status)();
            let max_age = expired.elapsed() + limit.min(MAX_AGE);
            let silent =
                status.brokers.iter().find(|broker| broker.since_response.is_none_or(|age| age > max_age));
            if status.has_route && silent.is_none() {
                return Ok(());
            }
            if expired.elapsed() >= CONFIRMATION_TIMEOUT {
                let reason = silent.map(|broker| format!("{} {}", name(broker), self.silence));
                return Err(unknown(reason.as_deref().unwrap_or("the name server does not respond")));
            }
            sleep(INTERVAL).await;
        }
    }

    /// Fails if the consumer currently cannot read from a broker or name server.
    pub(super) fn check(&self) -> Result<(), CommandError> {
        let errors: Vec<_> = (self.status)().errors().map(|error| error.to_string()).collect();
        if errors.is_empty() { Ok(()) } else { Err(unknown(&errors.join("; "))) }
    }
}

fn name(broker: &BrokerStatus) -> String {
    format!("broker {}", Excerpt::name(&broker.name))
}

fn unknown(reason: &str) -> CommandError {
    CommandError::failed(format_args!("there may be more messages: {reason}"))
}

/// How often the status is read.
const INTERVAL: Duration = Duration::from_millis(100);
/// Shorter failures are not reported.
const WARN_AFTER: Duration = Duration::from_millis(500);
/// A response still counts as confirmation if it arrived at most this long before the idle timeout.
const MAX_AGE: Duration = Duration::from_secs(2);
/// Longer than a request for messages takes to fail.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(12);
