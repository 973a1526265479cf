//! The end of an attempt: what it shows about its broker, and what follows for its send.

use std::time::Duration;

use rocketmq_transport::{Completed, Stage, StageClock, TransportError};
use tokio::time::Instant;

use super::{
    connection::is_going_away,
    exchange::Exchange,
    open_attempt::{BrokerWait, OpenAttempt},
    state::{MessageKind, Outgoing, SendState},
};
use crate::{
    address::broker::BrokerAddress,
    cluster::latency::SLOW,
    core::health::{Evidence, Health},
    observe::span,
    producer::{
        outcome::{
            attempts::Attempt,
            error_kind::{AttemptFailure, SendErrorKind},
        },
        policy::{
            evidence,
            retry::{self, Decision, RetryAfter},
        },
    },
};

impl SendState<'_> {
    /// Reads the result of a request.
    #[inline]
    pub(super) fn exchange(&self, result: Result<Completed, TransportError>) -> Exchange {
        match result {
            Ok(completed) => {
                Exchange::completed(completed, &self.message, self.producer.client.trace.as_ref())
            }
            Err(error) => Exchange::failed(error),
        }
    }

    /// Records an attempt. A confirmation sets `self.stored`, and a failure `self.decision`. The clock of the send has
    /// to be the one with which the attempt began. Inlined, so that the arguments are not copied.
    #[inline(always)]
    pub(super) fn end_attempt(
        &mut self,
        attempt: OpenAttempt<'_>,
        exchange: Exchange,
        outgoing: &mut Outgoing,
    ) {
        let OpenAttempt { number, queue, plan, health, has_moved, mut wait, .. } = attempt;
        self.now = Instant::now();
        let elapsed = self.now - wait.began;
        wait.disarm();
        self.record_latency(&wait, &exchange, elapsed);
        let broker = &wait.latency.broker;
        // A healthy broker that responds remains healthy. The outcome of a reply depends on the requester, too.
        let is_evidence =
            (exchange.outcome.is_err() || health != Health::Healthy) && self.kind != MessageKind::Reply;
        let evidence = if is_evidence { self.record_health(&wait, &exchange, elapsed) } else { None };
        let Exchange { outcome, clock, carrier, stage } = exchange;
        self.clock = clock;
        let mut decision = None;
        let failure = match outcome {
            Ok(stored) => {
                self.stored = stored;
                None
            }
            Err(failure) => {
                decision = Some(if has_moved {
                    // The new address is tried at once.
                    Decision::Next(RetryAfter::FailedDial)
                } else {
                    self.check_route(&failure.kind);
                    retry::decide(&failure, self.duplicates)
                });
                Some(Box::new(failure))
            }
        };
        let peer = broker.peer.clone();
        self.attempts.push(Attempt { number, queue, peer, carrier, stage, elapsed, plan, failure });
        if span::is_enabled() {
            self.attempts.last().into_iter().for_each(Attempt::add_to_span);
        }
        match decision {
            Some(decision) => {
                self.log_failed_attempt(&wait, evidence);
                self.record_decision(broker, decision, outgoing);
            }
            None => self.log_stored(broker),
        }
    }

    /// Records what follows the last attempt, which has failed at `broker`.
    #[cold]
    fn record_decision(&mut self, broker: &BrokerAddress, decision: Decision, outgoing: &mut Outgoing) {
        let is_resent = match decision {
            Decision::Next(_) => self.resends(),
            Decision::Stop => self.resends_as_other_type(&outgoing.route, &mut outgoing.prepared),
        };
        if is_resent {
            self.made -= 1;
            self.decision = None;
            return;
        }
        if let Decision::Next(retry_after) = decision {
            self.made -= u32::from(!self.is_request(retry_after));
            self.tried.record(broker, retry_after, self.now, &self.producer.settings.backoff);
        }
        self.decision = Some(decision);
    }

    /// Whether a failed attempt counts against the limit of requests. While only waiting can help, a send that may make
    /// several requests lasts until its deadline: for the restart of a broker, for its quota, or until it is less busy.
    const fn is_request(&self, retry_after: RetryAfter) -> bool {
        match retry_after {
            RetryAfter::Backoff(_) | RetryAfter::Withdrawn => false,
            RetryAfter::FailedDial | RetryAfter::PermanentFailure | RetryAfter::Throttled => self.limit == 1,
            RetryAfter::Busy => self.is_limit_set,
            RetryAfter::Now | RetryAfter::Overload | RetryAfter::Never => true,
        }
    }

    #[inline(always)]
    fn record_latency(&self, wait: &BrokerWait<'_>, exchange: &Exchange, elapsed: Duration) {
        let mut latency = wait.latency.lock();
        let is_heard = match &exchange.outcome {
            Ok(Some(_)) | Err(AttemptFailure { kind: SendErrorKind::Answer { .. }, .. }) => {
                latency.record_answer(wait.began, elapsed, self.now);
                true
            }
            Ok(None) | Err(_) => {
                latency.record_no_answer(wait.began, self.now);
                // On a full link every response may be late. Those to other requests show that it moves.
                exchange.transport_error().and_then(TransportError::received_since_written) == Some(true)
            }
        };
        if is_heard {
            latency.record_response_time(
                spent_since(&self.clock, &exchange.clock, Stage::AwaitingResponse),
                self.now,
            );
        }
    }

    /// Records and returns the evidence of an attempt for the health of its broker.
    #[cold]
    fn record_health(
        &self,
        wait: &BrokerWait<'_>,
        exchange: &Exchange,
        elapsed: Duration,
    ) -> Option<Evidence> {
        let evidence = match &exchange.outcome {
            Ok(Some(_)) => Some(Evidence::Responded),
            // A one-way message has no response.
            Ok(None) => None,
            // Another server may be at the address already.
            Err(failure) if is_going_away(&failure.kind) && !self.is_resent => None,
            // It has waited in the client behind requests that the broker answers: the link is full, and moves.
            Err(_)
                if matches!(exchange.stage, Stage::BeforeWrite | Stage::Writing)
                    && exchange.transport_error().is_some()
                    && wait.latency.lock().heard_at().is_some_and(|at| self.now < at + SLOW) =>
            {
                None
            }
            Err(failure) => {
                let spent = |stage| spent_since(&self.clock, &exchange.clock, stage);
                evidence::of_failure(
                    failure,
                    elapsed.saturating_sub(spent(Stage::Admission) + spent(Stage::Signing)),
                )
            }
        };
        if let Some(evidence) = evidence {
            let late = exchange.transport_error().and_then(TransportError::late_answer);
            self.producer.client.brokers.record(&wait.latency.broker, evidence, late);
        }
        evidence
    }
}

/// The time that `clock` has spent in `stage` since it was `before`.
#[inline]
pub(super) fn spent_since(before: &StageClock, clock: &StageClock, stage: Stage) -> Duration {
    clock.spent(stage).unwrap_or_default().saturating_sub(before.spent(stage).unwrap_or_default())
}
