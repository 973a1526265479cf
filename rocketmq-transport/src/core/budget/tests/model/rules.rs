//! What the model expects: the capacity in use, the waiters that are next, and the requests that are blocked.

use super::*;

impl<'a> Model<'a> {
    /// A request of `leaf` was admitted at once, so no waiter may be next for a limit that it is charged at.
    pub(super) fn assert_overtakes_no_waiter(&self, leaf: Leaf) {
        assert!(self.first_waiters().all(|first| first.leaf != leaf), "it overtakes a waiter of its leaf");
        if is_shared(leaf) {
            let waits_for_peer = |first: &Queued<'_>| {
                first.leaf.peer == leaf.peer
                    && self.blocked_at(first.leaf, request_cost(first.bytes)) == Some(Level::Peer)
            };
            assert!(!self.first_waiters().any(waits_for_peer), "it overtakes the other class of its peer");
            assert!(self.next_for_client().next().is_none(), "it overtakes another peer");
        }
    }

    /// Whether `cost` does not fit, or a waiter is next for a limit that it would be charged at.
    pub(super) fn is_blocked(&self, leaf: Leaf, cost: Cost) -> bool {
        let blocks = |first: &Queued<'_>| match self.blocked_at(first.leaf, request_cost(first.bytes)) {
            Some(Level::Class(_)) => first.leaf == leaf,
            Some(Level::Peer) => is_shared(leaf) && first.leaf.peer == leaf.peer,
            Some(Level::Client) => is_shared(leaf),
            None => false,
        };
        self.blocked_at(leaf, cost).is_some() || self.first_waiters().any(blocks)
    }

    /// The first waiters that can be the next of their peer, at peers with capacity for them.
    pub(super) fn next_for_client(&self) -> impl Iterator<Item = &Queued<'a>> {
        let can_be_next = |first: &&Queued<'_>| {
            let level = |first: &Queued<'_>| self.blocked_at(first.leaf, request_cost(first.bytes));
            let mut same_peer = self.first_waiters().filter(|other| other.leaf.peer == first.leaf.peer);
            is_shared(first.leaf)
                && !matches!(level(first), Some(Level::Class(_)))
                && same_peer.all(|other| level(other) != Some(Level::Peer))
        };
        self.first_waiters().filter(can_be_next)
    }

    /// The bytes of each first waiter that has capacity at its class and its peer.
    pub(super) fn bytes_waiting_for_client(&self) -> Vec<u64> {
        let waits_for_client = |first: &&Queued<'_>| {
            let level = self.blocked_at(first.leaf, request_cost(first.bytes));
            is_shared(first.leaf) && matches!(level, None | Some(Level::Client))
        };
        self.first_waiters().filter(waits_for_client).map(|first| first.bytes).collect()
    }

    /// The first waiter of each leaf, without those that are expired or woken.
    pub(super) fn first_waiters(&self) -> impl Iterator<Item = &Queued<'a>> {
        let waiting = || self.queued.iter().filter(|queued| queued.is_waiting(self.now));
        waiting().filter(move |queued| {
            waiting()
                .find(|first| first.leaf == queued.leaf)
                .is_some_and(|first| std::ptr::eq(first, *queued))
        })
    }

    /// The first level whose limit `cost` exceeds, together with what is in use and reserved.
    fn blocked_at(&self, leaf: Leaf, cost: Cost) -> Option<Level> {
        let same_peer = |other: Leaf| other.peer == leaf.peer && is_shared(other);
        let levels = [
            (
                Level::Class(leaf.class),
                [LIMITS.control, LIMITS.data, LIMITS.long_poll][leaf.class as usize],
                self.taken(|other| other == Some(leaf)),
            ),
            (Level::Peer, LIMITS.peer, self.taken(|other| other.is_some_and(same_peer))),
            (Level::Client, LIMITS.client, self.taken(|other| other.is_none_or(is_shared))),
        ];
        let charged = if is_shared(leaf) { &levels[..] } else { &levels[..1] };
        let is_exceeded = |limit: &Limit, taken: &Used| {
            taken.requests + cost.requests > limit.requests || taken.bytes + cost.bytes > limit.bytes
        };
        charged.iter().find(|(_, limit, taken)| is_exceeded(limit, taken)).map(|(level, ..)| *level)
    }

    /// What is in use and what is reserved, of the leaves that `counts` selects. `None` stands for retained
    /// bytes.
    pub(super) fn taken(&self, counts: impl Fn(Option<Leaf>) -> bool) -> Used {
        let used = self.used(&counts);
        let is_reserved = |queued: &&Queued<'_>| queued.is_reserved(self.now) && counts(Some(queued.leaf));
        self.queued.iter().filter(is_reserved).fold(used, |taken, queued| Used {
            requests: taken.requests + 1,
            bytes: taken.bytes + queued.bytes,
        })
    }

    fn used(&self, counts: impl Fn(Option<Leaf>) -> bool) -> Used {
        self.held.iter().filter(|held| counts(held.leaf)).fold(Used::default(), |used, held| Used {
            requests: used.requests + held.cost.requests,
            bytes: used.bytes + held.cost.bytes,
        })
    }

    /// The budget reports what the model has in use, and no limit is exceeded.
    pub(super) fn assert_used(&self) {
        let client = self.used(|leaf| leaf.is_none_or(is_shared));
        assert_eq!(self.tree.used(), client);
        assert!(client.requests <= LIMITS.client.requests && client.bytes <= LIMITS.client.bytes);
        for (peer, budget) in (0..).zip(self.peers) {
            let used = PeerUsed::new(budget);
            for (limit, class, used) in [
                (LIMITS.peer, None, used.total),
                (LIMITS.control, Some(Class::Control), used.control),
                (LIMITS.data, Some(Class::Data), used.data),
                (LIMITS.long_poll, Some(Class::LongPoll), used.long_poll),
            ] {
                let counts = |leaf: Leaf| {
                    leaf.peer == peer && class.map_or(is_shared(leaf), |class| class == leaf.class)
                };
                assert_eq!(used, self.used(|leaf| leaf.is_some_and(counts)));
                assert!(used.requests <= limit.requests && used.bytes <= limit.bytes);
            }
        }
    }
}
