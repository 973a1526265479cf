//! Admission decisions: which requests are admitted immediately, and in what order waiters are served.
//!
//! A waiter's cost is reserved before the waiter is woken, and stays reserved until it takes its permit.
//! Whenever the lock is free, the first waiter of each queue without a reservation waits for one of these:
//!
//! - its class limit, which only its own queue uses;
//! - its peer limit, or the peer's other class, whose turn it is;
//! - the client limit, or the peers ahead of it in the round-robin rotation.
//!
//! Every change to one of these calls [`serve`](Ledger::serve), so no wake-up is lost. No other request takes
//! capacity from the limit that the first waiter needs, so no waiter starves.

use std::task::{Poll, Waker};

use tokio::time::Instant;

use super::{
    account::{Account, Leaf},
    ledger::Ledger,
    limits::{AdmissionError, Class, Cost, Refusal},
    waiter::{Waiter, WaiterState},
};
use crate::core::deadline::RequestDeadline;

/// Wakers to call or drop after unlocking, because they can run arbitrary code.
#[derive(Debug, Default)]
pub(super) struct Wakers {
    pub(super) woken: Vec<Waker>,
    /// A waker to drop without waking. One change discards at most one.
    pub(super) discarded: Option<Waker>,
}

impl Ledger {
    pub(super) fn try_take(
        &mut self,
        leaf: Leaf,
        cost: Cost,
        now: Instant,
        wakers: &mut Wakers,
    ) -> Result<(), AdmissionError> {
        self.expire_reservations(now, wakers);
        self.serve(leaf.peer, wakers);
        let Some(refusal) = self.saturated(leaf, cost) else {
            self.take(leaf, cost);
            return Ok(());
        };
        Err(self.too_large(leaf, cost).map_or(AdmissionError::Saturated(refusal), AdmissionError::TooLarge))
    }

    /// [`try_take`](Self::try_take) at the client level alone.
    pub(super) fn try_take_at_client(
        &mut self,
        cost: Cost,
        now: Instant,
        wakers: &mut Wakers,
    ) -> Result<(), Refusal> {
        self.expire_reservations(now, wakers);
        self.serve_client(wakers);
        self.saturated_at_client(cost).map_or(Ok(()), Err)?;
        self.client.take(cost);
        Ok(())
    }

    pub(super) fn release(&mut self, account: Account, cost: Cost, wakers: &mut Wakers) {
        self.each_gauge(account, |gauge| gauge.release(cost));
        if self.waiters.len() > 0 {
            match account {
                Account::Client => self.serve_client(wakers),
                Account::Leaf(Leaf { peer, .. }) => self.serve(peer, wakers),
            }
        }
        if let Account::Leaf(Leaf { peer, .. }) = account {
            self.remove_unused(peer);
        }
    }

    /// Adds a waiter at the end of its queue. The caller polls it under the same lock.
    pub(super) fn enqueue(&mut self, leaf: Leaf, cost: Cost, deadline: RequestDeadline) -> u32 {
        let (queue, waiters) = self.queue_mut(leaf);
        waiters.push(queue, Waiter::new(leaf, cost, deadline))
    }

    /// Ready once the waiter is removed: true if its cost was taken, false if its deadline has passed. Takes
    /// `waker` if it is pending.
    pub(super) fn poll(
        &mut self,
        index: u32,
        waker: &mut Option<Waker>,
        now: Instant,
        wakers: &mut Wakers,
    ) -> Poll<bool> {
        wakers.discarded = self.waiter_mut(index).waker.take();
        self.expire_reservations(now, wakers);
        let Waiter { leaf, cost, deadline, .. } = *self.waiter(index);
        if self.is_expired(deadline) {
            self.leave(index, wakers);
            return Poll::Ready(false);
        }
        self.serve(leaf.peer, wakers);
        let waiter = self.waiter_mut(index);
        if waiter.state != WaiterState::Reserved {
            waiter.waker = waker.take();
            return Poll::Pending;
        }
        self.waiters.unlink(index, &mut self.reserved);
        self.remove_waiter(index);
        self.each_gauge(Account::Leaf(leaf), |gauge| gauge.take_reserved(cost));
        Poll::Ready(true)
    }

    /// Removes a waiter that takes nothing: its future was dropped, or its deadline has passed.
    pub(super) fn leave(&mut self, index: u32, wakers: &mut Wakers) {
        let leaf = self.waiter(index).leaf;
        self.withdraw(index);
        if let Some(waker) = self.remove_waiter(index).waker {
            wakers.discarded = Some(waker);
        }
        self.serve(leaf.peer, wakers);
    }

    /// Advances the clock and cancels the reservations of waiters that have not taken them by their deadline.
    fn expire_reservations(&mut self, now: Instant, wakers: &mut Wakers) {
        self.advance_clock(now);
        if self.reserved_until.is_none_or(|until| until > now) {
            return;
        }
        self.reserved_until = None;
        let mut next = self.reserved.first();
        while let Some(index) = next {
            next = self.waiters.next(index);
            let Waiter { leaf, deadline, .. } = *self.waiter(index);
            if self.is_expired(deadline) {
                self.expire(index, wakers);
                self.serve_peer(leaf.peer, wakers);
            } else {
                self.limit_reservations(deadline);
            }
        }
    }

    /// After a change at `peer`, reserves capacity for every waiter that now fits.
    fn serve(&mut self, peer: u32, wakers: &mut Wakers) {
        self.serve_peer(peer, wakers);
        self.serve_client(wakers);
    }

    /// Serves the control requests of `peer`. Adds the peer to the rotation if it has capacity for its next
    /// data request or long poll.
    fn serve_peer(&mut self, peer: u32, wakers: &mut Wakers) {
        self.expire_first(peer, wakers);
        let control = Leaf { peer, class: Class::Control };
        while let Some(first) = self.leaf(control).queue.first()
            && self.leaf(control).gauge.fits(self.waiter(first).cost)
        {
            self.reserve(first, wakers);
            self.expire_first(peer, wakers);
        }
        if !self.peers[peer as usize].in_rotation && self.next_that_fits_at(peer).is_some() {
            self.peers[peer as usize].in_rotation = true;
            self.rotation.push_back(peer);
        }
    }

    /// Serves the peers in rotation, up to the first whose next waiter does not fit at the client.
    fn serve_client(&mut self, wakers: &mut Wakers) {
        while let Some(peer) = self.rotation.front().copied() {
            self.expire_first(peer, wakers);
            let next = self.next_that_fits_at(peer);
            if next.is_some_and(|next| !self.client.fits(self.waiter(next).cost)) {
                return;
            }
            self.rotation.pop_front();
            self.peers[peer as usize].in_rotation = false;
            if let Some(next) = next {
                self.reserve(next, wakers);
            }
            self.serve_peer(peer, wakers);
        }
    }

    /// Reserves the cost of the first waiter of a queue, and wakes the waiter.
    fn reserve(&mut self, first: u32, wakers: &mut Wakers) {
        let waiter = self.waiter_mut(first);
        waiter.state = WaiterState::Reserved;
        wakers.woken.extend(waiter.waker.take());
        let Waiter { leaf, cost, deadline, .. } = *waiter;
        self.each_gauge(Account::Leaf(leaf), |gauge| gauge.reserve(cost));
        let node = &mut self.peers[leaf.peer as usize];
        let queue = &mut node.leaves[leaf.class as usize].queue;
        self.waiters.relink(first, queue, &mut self.reserved);
        if node.order[0] == leaf.class {
            node.order.reverse();
        }
        self.limit_reservations(deadline);
    }

    fn limit_reservations(&mut self, deadline: RequestDeadline) {
        self.reserved_until = match (self.reserved_until, deadline.at()) {
            (Some(until), Some(at)) => Some(until.min(at)),
            (until, at) => until.or(at),
        };
    }

    /// Expires waiters at the fronts of the queues of `peer`.
    fn expire_first(&mut self, peer: u32, wakers: &mut Wakers) {
        for class in Class::ALL {
            while let Some(first) = self.leaf(Leaf { peer, class }).queue.first()
                && self.is_expired(self.waiter(first).deadline)
            {
                self.expire(first, wakers);
            }
        }
    }

    /// Withdraws a waiter whose deadline has passed, and wakes it.
    fn expire(&mut self, index: u32, wakers: &mut Wakers) {
        self.withdraw(index);
        let waiter = self.waiter_mut(index);
        waiter.state = WaiterState::Expired;
        wakers.woken.extend(waiter.waker.take());
    }

    /// Takes a waiter out of its list and cancels its reservation.
    fn withdraw(&mut self, index: u32) {
        let Waiter { leaf, cost, state, .. } = *self.waiter(index);
        match state {
            WaiterState::Queued => {
                let (queue, waiters) = self.queue_mut(leaf);
                waiters.unlink(index, queue);
            }
            WaiterState::Reserved => {
                self.waiters.unlink(index, &mut self.reserved);
                self.each_gauge(Account::Leaf(leaf), |gauge| {
                    gauge.take_reserved(cost);
                    gauge.release(cost);
                });
            }
            WaiterState::Expired => {}
        }
    }
}
