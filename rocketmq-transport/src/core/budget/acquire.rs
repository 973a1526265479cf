//! Waiting for admission.

use std::task::{Context, Poll};

use tokio::time::Instant;

use super::{
    limits::{AdmissionError, Class, Cost},
    permit::Permit,
    tree::PeerBudget,
};
use crate::core::deadline::RequestDeadline;

/// Waits in the admission queue for a permit, until a deadline.
///
/// It reads no clock and sets no timer: the caller passes in the time, and polls it at the deadline at the
/// latest. Dropping it removes it from the queue and passes a reservation on to the next waiter.
#[derive(Debug)]
#[must_use]
pub(crate) struct Acquire<'a> {
    budget: &'a PeerBudget,
    class: Class,
    cost: Cost,
    deadline: RequestDeadline,
    /// This waiter's index in the wait queue, once enqueued.
    waiter: Option<u32>,
}

impl<'a> Acquire<'a> {
    pub(crate) const fn new(
        budget: &'a PeerBudget,
        class: Class,
        cost: Cost,
        deadline: RequestDeadline,
    ) -> Self {
        Self { budget, class, cost, deadline, waiter: None }
    }

    /// Not to be polled again once ready. The error is never [`AdmissionError::Saturated`].
    pub(crate) fn poll_acquire(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
    ) -> Poll<Result<Permit, AdmissionError>> {
        if self.waiter.is_none() {
            if self.deadline.is_expired(now) {
                return Poll::Ready(Err(AdmissionError::Expired));
            }
            match self.budget.try_acquire(self.class, self.cost, now) {
                Err(AdmissionError::Saturated(_)) => {}
                admitted => return Poll::Ready(admitted),
            }
        }
        // Wakers are foreign code: cloned before the lock is taken, and dropped after it is released.
        let mut waker = Some(cx.waker().clone());
        let leaf = self.budget.leaf(self.class);
        let taken = self.budget.ledger.update(|ledger, wakers| {
            let waiter = *self.waiter.get_or_insert_with(|| ledger.enqueue(leaf, self.cost, self.deadline));
            ledger.poll(waiter, &mut waker, now, wakers)
        });
        taken.map(|taken| {
            self.waiter = None;
            if taken { Ok(self.budget.permit(self.class, self.cost)) } else { Err(AdmissionError::Expired) }
        })
    }
}

impl Drop for Acquire<'_> {
    fn drop(&mut self) {
        if let Some(waiter) = self.waiter.take() {
            self.budget.ledger.update(|ledger, wakers| ledger.leave(waiter, wakers));
        }
    }
}
