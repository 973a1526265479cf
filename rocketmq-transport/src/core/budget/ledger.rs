//! Admission bookkeeping: the usage gauges for the client, peers and classes, and each class's wait queue,
//! all behind one lock.
//!
//! This file tracks usage and queue order. [`admission`](super::admission) decides who is admitted.

use std::collections::VecDeque;

use slab::Slab;
use tokio::time::Instant;

use super::{
    account::{Account, Leaf},
    gauge::Gauge,
    limits::{Class, Cost, Level, Limits, Refusal, Used},
    waiter::Waiter,
};
use crate::core::{
    deadline::RequestDeadline,
    linked_slab::{LinkedSlab, List},
};

#[derive(Debug)]
pub(super) struct Ledger {
    limits: Limits,
    pub(super) client: Gauge,
    pub(super) peers: Slab<PeerNode>,
    pub(super) waiters: LinkedSlab<Waiter>,
    /// Peers whose next waiter fitted at the peer when last checked, in the order in which the client serves
    /// them.
    pub(super) rotation: VecDeque<u32>,
    /// Waiters with a reservation that they have yet to take.
    pub(super) reserved: List,
    /// A lower bound on the deadlines of the waiters in `reserved`.
    pub(super) reserved_until: Option<Instant>,
    /// The latest instant passed in by any caller.
    latest: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct PeerNode {
    /// Whether the peer's budget handle exists.
    has_handle: bool,
    pub(super) gauge: Gauge,
    pub(super) leaves: [LeafNode; 3],
    /// The classes that share the peer's gauge, in the order in which it serves them.
    pub(super) order: [Class; 2],
    pub(super) in_rotation: bool,
}

#[derive(Debug)]
pub(super) struct LeafNode {
    pub(super) gauge: Gauge,
    pub(super) queue: List,
}

impl Ledger {
    pub(super) const fn new(limits: Limits) -> Self {
        Self {
            limits,
            client: Gauge::new(limits.client),
            peers: Slab::new(),
            waiters: LinkedSlab::new(),
            rotation: VecDeque::new(),
            reserved: List::new(),
            reserved_until: None,
            latest: None,
        }
    }

    pub(super) fn add_peer(&mut self) -> u32 {
        let leaf = |limit| LeafNode { gauge: Gauge::new(limit), queue: List::new() };
        let Limits { peer, control, data, long_poll, .. } = self.limits;
        let index = self.peers.insert(PeerNode {
            has_handle: true,
            gauge: Gauge::new(peer),
            leaves: [leaf(control), leaf(data), leaf(long_poll)],
            order: [Class::Data, Class::LongPoll],
            in_rotation: false,
        });
        u32::try_from(index).expect("there are fewer than 2^32 peers at once")
    }

    /// Records that the peer's budget handle was dropped. The peer is removed once its usage reaches zero.
    pub(super) fn drop_handle(&mut self, peer: u32) {
        self.peers[peer as usize].has_handle = false;
        self.remove_unused(peer);
    }

    /// What is in use at the peer, and at each of its classes.
    pub(super) fn peer_used(&self, peer: u32) -> (Used, [Used; 3]) {
        let node = &self.peers[peer as usize];
        (node.gauge.used(), node.leaves.each_ref().map(|leaf| leaf.gauge.used()))
    }

    /// Whether nothing is in use or reserved at the peer, and nobody waits.
    pub(super) fn is_idle(&self, peer: u32) -> bool {
        let idle = |leaf: &LeafNode| leaf.gauge.is_idle() && leaf.queue.first().is_none();
        self.peers[peer as usize].leaves.iter().all(idle)
    }

    #[inline]
    pub(super) fn remove_unused(&mut self, peer: u32) {
        if !self.peers[peer as usize].has_handle {
            self.remove_if_idle(peer);
        }
    }

    #[cold]
    fn remove_if_idle(&mut self, peer: u32) {
        if !self.is_idle(peer) {
            return;
        }
        if self.peers.remove(peer as usize).in_rotation {
            self.rotation.retain(|listed| *listed != peer);
        }
        if self.peers.capacity() > MAX_IDLE_SLOTS.max(4 * self.peers.len()) {
            self.peers.shrink_to_fit();
        }
    }

    /// Takes `cost` if nobody waits and it fits: the common case.
    #[inline]
    pub(super) fn take_without_waiters(&mut self, leaf: Leaf, cost: Cost) -> bool {
        let is_free = self.waiters.len() == 0 && self.fits(leaf, cost);
        if is_free {
            self.take(leaf, cost);
        }
        is_free
    }

    /// [`take_without_waiters`](Self::take_without_waiters) at the client level alone.
    pub(super) fn take_at_client_without_waiters(&mut self, cost: Cost) -> bool {
        let is_free = self.waiters.len() == 0 && self.client.fits(cost);
        if is_free {
            self.client.take(cost);
        }
        is_free
    }

    #[inline]
    pub(super) fn take(&mut self, leaf: Leaf, cost: Cost) {
        self.each_gauge(Account::Leaf(leaf), |gauge| gauge.take(cost));
    }

    /// Applies `change` to every gauge of `account`.
    #[inline]
    pub(super) fn each_gauge(&mut self, account: Account, change: impl Fn(&mut Gauge)) {
        let Account::Leaf(Leaf { peer, class }) = account else { return change(&mut self.client) };
        let node = &mut self.peers[peer as usize];
        change(&mut node.leaves[class as usize].gauge);
        if class != Class::Control {
            change(&mut node.gauge);
            change(&mut self.client);
        }
    }

    #[inline]
    fn fits(&self, leaf: Leaf, cost: Cost) -> bool {
        let node = &self.peers[leaf.peer as usize];
        let shared = || node.gauge.fits(cost) && self.client.fits(cost);
        node.leaves[leaf.class as usize].gauge.fits(cost) && (leaf.class == Class::Control || shared())
    }

    /// The first limit that lacks capacity for `cost` in addition to that limit's next waiter.
    pub(super) fn saturated(&self, leaf: Leaf, cost: Cost) -> Option<Refusal> {
        let node = &self.peers[leaf.peer as usize];
        let LeafNode { gauge, queue } = &node.leaves[leaf.class as usize];
        // A waiter that fits this gauge is blocked by a different limit, so no capacity is kept for it here.
        let ahead = |gauge: &Gauge, waiter: Option<u32>| {
            waiter.map(|waiter| self.waiter(waiter).cost).filter(|cost| !gauge.fits(*cost))
        };
        let class = gauge.saturated(Level::Class(leaf.class), cost, ahead(gauge, queue.first()));
        if class.is_some() || leaf.class == Class::Control {
            return class;
        }
        node.gauge
            .saturated(Level::Peer, cost, ahead(&node.gauge, self.next_at(leaf.peer)))
            .or_else(|| self.saturated_at_client(cost))
    }

    pub(super) fn saturated_at_client(&self, cost: Cost) -> Option<Refusal> {
        let next = self.rotation.front().and_then(|peer| self.next_at(*peer));
        self.client.saturated(Level::Client, cost, next.map(|next| self.waiter(next).cost))
    }

    /// The first limit that `cost` exceeds by itself.
    pub(super) fn too_large(&self, leaf: Leaf, cost: Cost) -> Option<Refusal> {
        let node = &self.peers[leaf.peer as usize];
        let class = node.leaves[leaf.class as usize].gauge.too_large(Level::Class(leaf.class), cost);
        if class.is_some() || leaf.class == Class::Control {
            return class;
        }
        node.gauge.too_large(Level::Peer, cost).or_else(|| self.client.too_large(Level::Client, cost))
    }

    /// The next waiter for `peer`: the head of the first class queue, in round-robin order, that fits its
    /// class limit.
    fn next_at(&self, peer: u32) -> Option<u32> {
        let PeerNode { order, leaves, .. } = &self.peers[peer as usize];
        order.iter().find_map(|class| {
            let LeafNode { gauge, queue } = &leaves[*class as usize];
            queue.first().filter(|first| gauge.fits(self.waiter(*first).cost))
        })
    }

    /// The next waiter for `peer`, if it also fits the peer limit.
    pub(super) fn next_that_fits_at(&self, peer: u32) -> Option<u32> {
        self.next_at(peer).filter(|next| self.peers[peer as usize].gauge.fits(self.waiter(*next).cost))
    }

    pub(super) fn leaf(&self, leaf: Leaf) -> &LeafNode {
        &self.peers[leaf.peer as usize].leaves[leaf.class as usize]
    }

    /// The queue of `leaf`, and the waiters that it links.
    pub(super) fn queue_mut(&mut self, leaf: Leaf) -> (&mut List, &mut LinkedSlab<Waiter>) {
        (&mut self.peers[leaf.peer as usize].leaves[leaf.class as usize].queue, &mut self.waiters)
    }

    pub(super) fn waiter(&self, index: u32) -> &Waiter {
        self.waiters.get(index).expect(WAITS)
    }

    pub(super) fn waiter_mut(&mut self, index: u32) -> &mut Waiter {
        self.waiters.get_mut(index).expect(WAITS)
    }

    /// Removes a waiter that is in no list.
    pub(super) fn remove_waiter(&mut self, index: u32) -> Waiter {
        let waiter = self.waiters.remove(index);
        if self.waiters.len() == 0 && self.waiters.capacity() > MAX_IDLE_SLOTS {
            self.waiters = LinkedSlab::new();
        }
        waiter
    }

    /// Whether `deadline` has passed, judged by the latest time that any caller has passed in.
    pub(super) fn is_expired(&self, deadline: RequestDeadline) -> bool {
        self.latest.is_some_and(|latest| deadline.is_expired(latest))
    }

    pub(super) fn advance_clock(&mut self, now: Instant) {
        self.latest = self.latest.max(Some(now));
    }
}

/// The panic message for a stale index.
const WAITS: &str = "a waiter's index is used only while it waits";
/// The number of slots for waiters, and for peers, that are kept while they are unused.
const MAX_IDLE_SLOTS: usize = 64;
