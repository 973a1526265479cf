//! The transitions of a request, each under the lock of its record.

use std::{mem, task::Waker, time::Duration};

use tokio::time::Instant;

use super::{
    effect::{Deferred, Effect},
    state::{Events, State, cancelled},
    terms::{Cancellation, Kind, Outcome, Terms},
};
use crate::core::{
    budget::Permit,
    stage::{Stage, StageClock},
};

/// What the lock of a record protects.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) state: State,
    pub(super) clock: StageClock,
    pub(super) waker: Option<Waker>,
    /// The permit for one request and its overhead, released when the request finishes. The frame has a
    /// permit of its own.
    pub(super) permit: Option<Permit>,
}

impl Inner {
    /// Queued → Ended. `None` in any other state.
    pub(super) fn cancel_before_start(
        &mut self,
        cancellation: Cancellation,
        now: Instant,
        deferred: &mut Deferred,
    ) -> Option<Effect> {
        if !matches!(self.state, State::Queued(_)) {
            return None;
        }
        self.clock.stop(now);
        self.finish(State::Ended { outcome: cancelled(cancellation, Stage::BeforeWrite) }, deferred);
        Some(Effect::Withdrawn)
    }

    /// Applies the events that occurred during an offer in which the socket accepted at least one byte.
    pub(super) fn apply(
        &mut self,
        events: Events,
        terms: &Terms,
        now: Instant,
        deferred: &mut Deferred,
    ) -> Effect {
        let cancellation = events.cancellation.filter(|by| *by != Cancellation::NotStarted);
        match (events.response, cancellation) {
            (None, None) => Effect::None,
            (None, Some(cancellation)) => self.abandon(cancellation, terms, now, deferred),
            (Some(response), Some(cancellation)) if !events.response_first => {
                let _tombstone = self.abandon(cancellation, terms, now, deferred);
                self.state.answer_late(response);
                Effect::Late { by: Duration::ZERO }
            }
            (Some(response), _) => {
                self.clock.stop(now);
                self.finish(State::Ended { outcome: Some(Outcome::Answered(response)) }, deferred);
                Effect::Succeeded
            }
        }
    }

    /// Writing, AwaitingResponse → Tombstone; → Ended for a one-way request.
    pub(super) fn abandon(
        &mut self,
        cancellation: Cancellation,
        terms: &Terms,
        now: Instant,
        deferred: &mut Deferred,
    ) -> Effect {
        let (stage, written) = match self.state {
            State::AwaitingResponse { written } => (Stage::AwaitingResponse, Some(written)),
            _ => (Stage::Writing, None),
        };
        self.clock.stop(now);
        match terms.kind {
            Kind::Call => {
                let expired_in = (cancellation == Cancellation::DeadlineExpired).then_some(stage);
                self.finish(State::Tombstone { ended: now, expired_in }, deferred);
                Effect::Tombstone { written }
            }
            Kind::Oneway => {
                self.finish(State::Ended { outcome: cancelled(cancellation, stage) }, deferred);
                Effect::Failed
            }
        }
    }

    /// Offered → AwaitingResponse if no event occurred, which is the common case.
    #[inline]
    pub(super) fn await_response_without_events(&mut self, now: Instant) -> bool {
        let has_no_events = matches!(&self.state, State::Offered(events) if events.is_empty());
        if has_no_events {
            self.clock.enter(Stage::Writing, now);
            self.await_response(now);
        }
        has_no_events
    }

    #[inline]
    pub(super) fn await_response(&mut self, now: Instant) {
        self.clock.enter(Stage::AwaitingResponse, now);
        self.state = State::AwaitingResponse { written: now };
    }

    /// Writing → AwaitingResponse; → Ended for a one-way request, which succeeds with its last byte.
    #[inline]
    pub(super) fn written(&mut self, terms: &Terms, now: Instant, deferred: &mut Deferred) -> Effect {
        match terms.kind {
            Kind::Call => {
                self.await_response(now);
                Effect::None
            }
            Kind::Oneway => {
                self.clock.stop(now);
                self.finish(State::Ended { outcome: Some(Outcome::Written) }, deferred);
                Effect::Succeeded
            }
        }
    }

    /// Enters a final state and moves what the request held into `deferred`.
    pub(super) fn finish(&mut self, state: State, deferred: &mut Deferred) {
        if let State::Queued(frame) = mem::replace(&mut self.state, state) {
            deferred.frame = Some(frame);
        }
        deferred.permit = self.permit.take();
        deferred.waker = self.waker.take();
    }
}
