//! One admission limit and its current usage.

use super::limits::{Cost, Dimension, Level, Limit, Refusal, Used};

/// One limit and its current usage, which never exceeds the limit.
#[derive(Debug)]
pub(super) struct Gauge {
    limit: Limit,
    /// What is in use or reserved.
    taken: Used,
    /// Reserved for waiters that have yet to take their permit.
    reserved: Cost,
}

impl Gauge {
    pub(super) const fn new(limit: Limit) -> Self {
        Self { limit, taken: Used { requests: 0, bytes: 0 }, reserved: Cost { requests: 0, bytes: 0 } }
    }

    /// What is in use, without reservations.
    pub(super) const fn used(&self) -> Used {
        let Self { taken, reserved, .. } = self;
        Used { requests: taken.requests - reserved.requests, bytes: taken.bytes - reserved.bytes }
    }

    /// Whether nothing is in use or reserved.
    pub(super) const fn is_idle(&self) -> bool {
        self.taken.is_idle()
    }

    #[inline]
    pub(super) const fn take(&mut self, cost: Cost) {
        self.taken.requests += cost.requests;
        self.taken.bytes += cost.bytes;
    }

    #[inline]
    pub(super) const fn release(&mut self, cost: Cost) {
        self.taken.requests -= cost.requests;
        self.taken.bytes -= cost.bytes;
    }

    pub(super) const fn reserve(&mut self, cost: Cost) {
        self.take(cost);
        self.reserved = self.reserved.saturating_add(cost);
    }

    /// Turns a reservation into use.
    pub(super) const fn take_reserved(&mut self, cost: Cost) {
        self.reserved = self.reserved.saturating_sub(cost);
    }

    #[inline]
    pub(super) const fn fits(&self, cost: Cost) -> bool {
        let Self { limit, taken, .. } = self;
        cost.requests <= limit.requests - taken.requests && cost.bytes <= limit.bytes - taken.bytes
    }

    /// Returns a refusal if `cost` does not fit in addition to `ahead`, the cost of this limit's next waiter.
    /// Requests are checked before bytes. A dimension in which the cost is zero never causes a refusal.
    pub(super) fn saturated(&self, level: Level, cost: Cost, ahead: Option<Cost>) -> Option<Refusal> {
        let asked = cost.saturating_add(ahead.unwrap_or_default()).saturating_add(self.reserved);
        let used = self.used();
        if cost.requests > 0 && asked.requests > self.limit.requests - used.requests {
            Some(self.refusal(level, Dimension::Requests, asked))
        } else if cost.bytes > 0 && asked.bytes > self.limit.bytes - used.bytes {
            Some(self.refusal(level, Dimension::Bytes, asked))
        } else {
            None
        }
    }

    /// Returns a refusal if `cost` alone exceeds the limit.
    pub(super) fn too_large(&self, level: Level, cost: Cost) -> Option<Refusal> {
        if cost.requests > self.limit.requests {
            Some(self.refusal(level, Dimension::Requests, cost))
        } else if cost.bytes > self.limit.bytes {
            Some(self.refusal(level, Dimension::Bytes, cost))
        } else {
            None
        }
    }

    fn refusal(&self, level: Level, dimension: Dimension, asked: Cost) -> Refusal {
        let limit = self.limit;
        let used = self.used();
        let (limit, in_use, asked) = match dimension {
            Dimension::Requests => (limit.requests, used.requests, asked.requests),
            Dimension::Bytes => (limit.bytes, used.bytes, asked.bytes),
        };
        Refusal { level, dimension, limit, in_use, asked }
    }
}
