//! Waiting for admission, a connection or a signature before a request can be queued.

use std::{future::poll_fn, sync::Arc};

use tokio::time::Instant;

use super::{
    connections::DialHandle,
    outbound::{Outbound, Permits},
    state::Channel,
};
use crate::{
    config::signer::Signing,
    connect::until,
    core::{
        budget::{Acquire, AdmissionError, Cost, Permit},
        failure::TransportErrorKind,
        request::OVERHEAD,
    },
    error::TransportError,
    runtime::panic::{UserCode, catch, catch_async},
};

/// What a request has to wait for.
pub(crate) enum Blocked {
    /// Admission capacity.
    Admission(Cost),
    /// A connection attempt.
    Dialing(DialHandle),
    /// The signature, which may be ready immediately.
    Signing,
    /// No wait is needed, but the channel was evicted and the request must move to its replacement.
    Evicted,
}

impl Channel {
    /// Waits until the request is unblocked. Cancel safe: dropping the request releases everything that it
    /// has acquired.
    pub(crate) async fn unblock(
        &self,
        outbound: &mut Outbound<'_>,
        blocked: Blocked,
    ) -> Result<(), TransportError> {
        let waited = match blocked {
            Blocked::Admission(cost) => self.wait_for_admission(outbound, cost).await,
            Blocked::Dialing(dial) => self.wait_for_dial(outbound, dial).await,
            Blocked::Signing => self.sign(outbound).await,
            Blocked::Evicted => Ok(()),
        };
        waited.map_err(|error| error.with_stall(|period| self.stalled_during(period)))
    }

    /// Whether the latest dial has got no further than looking up the host.
    pub(crate) fn is_resolving(&self) -> bool {
        self.dial_progress.is_resolving()
    }

    async fn wait_for_admission(
        &self,
        outbound: &mut Outbound<'_>,
        cost: Cost,
    ) -> Result<(), TransportError> {
        let limit = outbound.terms.deadline.capped_by(outbound.terms.start_by);
        let mut acquire = Acquire::new(&self.budget, outbound.terms.class, cost, limit);
        let turn = poll_fn(move |cx| acquire.poll_acquire(cx, Instant::now()));
        match outbound.wait_for(&self.deps.closed, turn).await? {
            Ok(permit) => {
                outbound.permits = Some(split(permit, cost));
                Ok(())
            }
            Err(error) => Err(not_admitted(outbound, error)),
        }
    }

    async fn wait_for_dial(
        &self,
        outbound: &mut Outbound<'_>,
        dial: DialHandle,
    ) -> Result<(), TransportError> {
        self.deps.tasks.probe();
        let give_up_at = Instant::now().checked_add(outbound.connect_within);
        let ended = until(give_up_at, dial.ended());
        let unfinished = |error| self.not_connected(error).while_dialing(self.dial_progress.noted());
        match outbound.wait_for(&self.deps.closed, ended).await.map_err(unfinished)? {
            _ if !outbound.terms.may_start(outbound.now) => Err(unfinished(outbound.expired(outbound.now))),
            Some(Ok(())) => Ok(()),
            Some(Err(error)) => {
                Err(self.not_connected(outbound.fail(TransportErrorKind::ConnectFailed(error))))
            }
            None => Err(unfinished(outbound.fail(TransportErrorKind::NotStarted))),
        }
    }

    async fn sign(&self, outbound: &mut Outbound<'_>) -> Result<(), TransportError> {
        let Some(signer) = &self.deps.signer else { return Ok(()) };
        let request = outbound.request.clone();
        let signed = match catch(UserCode::Signer, || signer.sign(&request)) {
            Ok(Signing::Ready(signed)) => {
                outbound.read_clock();
                Ok(signed)
            }
            Ok(Signing::Pending(signing)) => {
                outbound.wait_for(&self.deps.closed, catch_async(UserCode::Signer, signing)).await?
            }
            Err(panicked) => Err(panicked),
        };
        let signed = signed.unwrap_or_else(|panicked| Err(Arc::new(panicked)));
        let signature = signed.map_err(|error| outbound.fail(TransportErrorKind::SigningFailed(error)))?;
        outbound.signature = Some(signature);
        Ok(())
    }
}

/// The failure of a request that was not admitted.
#[cold]
pub(super) fn not_admitted(outbound: &mut Outbound<'_>, error: AdmissionError) -> TransportError {
    match error {
        AdmissionError::Saturated(refusal) => outbound.fail(TransportErrorKind::QueueSaturated(refusal)),
        AdmissionError::TooLarge(refusal) => outbound.fail(TransportErrorKind::TooLarge(refusal)),
        AdmissionError::Expired => outbound.expired(Instant::now()),
    }
}

/// Splits off a permit for the frame's bytes, which are released as soon as the frame is written.
#[inline]
pub(super) fn split(mut request: Permit, cost: Cost) -> Permits {
    let frame = request.split_bytes(cost.bytes - OVERHEAD);
    Permits { request, frame }
}
