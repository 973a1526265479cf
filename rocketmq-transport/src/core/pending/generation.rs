//! The pending table for one physical connection (a generation), keyed by opaque. It also holds tombstones:
//! abandoned requests whose response may still arrive.
//!
//! The table's lock also protects the deadline queue and the write queues (lanes), so a request enters all
//! three atomically.

use std::{mem, sync::Arc};

use crossbeam_utils::CachePadded;
use tokio::time::Instant;

use super::{
    completion::{Completions, Unmatched},
    counters::RequestCounts,
    deadline_queue::DeadlineQueue,
    opaque_map::OpaqueMap,
    tombstones::{Entry, Status, Tombstones},
};
use crate::{
    codec::{
        Command,
        command::{Code, Opaque},
    },
    core::{
        failure::RetireReason,
        generation::PendingRequestOwner,
        lane::{LaneState, Lanes},
        request::{Effect, RequestRecord},
        sync::{
            Mutex,
            atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        },
    },
};

/// The pending requests and tombstones of one generation, by opaque, and whether it accepts more.
#[derive(Debug)]
pub(crate) struct GenerationTable {
    owner: PendingRequestOwner,
    first_opaque: i32,
    /// How many opaques may be issued.
    max_opaques: u64,
    /// How many opaques have been requested. Each value only needs to be unique, hence `Relaxed`. Every call
    /// writes this counter, so it is padded to keep it off the cache line of the read-only fields.
    requested: CachePadded<AtomicU64>,
    /// A copy of `phase == Phase::Accepting` for readers without the lock; a hint only, hence `Relaxed`.
    accepting: AtomicBool,
    pub(super) inner: Arc<Mutex<Inner>>,
}

/// The lanes of a generation, under the lock of its table.
pub(crate) type GenerationLanes = Lanes<Inner>;

#[derive(Debug)]
pub(crate) struct Inner {
    phase: Phase,
    pub(super) entries: OpaqueMap<Entry>,
    pub(super) tombstones: Tombstones,
    /// Excludes pending requests and tombstones, whose counts are derived from the fields above.
    pub(super) counts: RequestCounts,
    /// Stores opaques rather than records, so that a finished request's record can be freed while its entry
    /// is still queued.
    pub(super) deadlines: DeadlineQueue<i32>,
    /// The opaque of the latest request that has had a response. At first, the one before the first request.
    latest_answered: i32,
    lanes: LaneState,
}

/// The states of a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Accepting,
    /// Retired at this instant: accepts no more requests and finishes those in flight.
    Draining(RetireReason, Instant),
    Closed,
}

/// Why a generation did not accept a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The deadline or the start-by instant has passed.
    Expired,
    /// The generation was retired; the request may use another.
    Retired,
    /// The opaque is in use; the request needs another.
    OpaqueInUse,
}

/// Which timer enforces a request's time limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// The timer of the connection, which [takes](GenerationTable::take_due) it from the table.
    ByConnection,
    /// A timer of its caller.
    ByCaller,
}

/// Whether a new request requires resetting the connection's timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerChange {
    None,
    /// The request expires before the timer would fire.
    Earlier,
}

/// How a record leaves the table, for the counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Succeeded,
    Failed,
}

/// Whether a table change requires waking the channel's maintenance task (the keeper).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Minor,
    /// The generation is retired and no caller waits on it any more, or a timer of the keeper has to start
    /// earlier.
    NotifyKeeper,
}

impl GenerationTable {
    /// An empty table that accepts requests. It issues `max_opaques` opaques, from `first_opaque` on, each
    /// once.
    pub(crate) fn new(owner: PendingRequestOwner, first_opaque: i32, max_opaques: u64) -> Self {
        let inner = Inner {
            phase: Phase::Accepting,
            entries: OpaqueMap::new(first_opaque),
            tombstones: Tombstones::default(),
            counts: RequestCounts::default(),
            deadlines: DeadlineQueue::default(),
            latest_answered: first_opaque.wrapping_sub(1),
            lanes: LaneState::new(),
        };
        Self {
            owner,
            first_opaque,
            max_opaques,
            requested: CachePadded::new(AtomicU64::new(0)),
            accepting: AtomicBool::new(true),
            inner: Arc::new(Mutex::new(inner)),
        }
    }

    pub(crate) const fn owner(&self) -> PendingRequestOwner {
        self.owner
    }

    pub(crate) fn lanes(&self) -> GenerationLanes {
        Lanes::within(Arc::clone(&self.inner))
    }

    /// The next opaque; `None` once they are used up.
    #[inline]
    pub(crate) fn next_opaque(&self) -> Option<Opaque> {
        let before = self.requested.fetch_add(1, Relaxed);
        (before < self.max_opaques).then(|| Opaque(self.nth_opaque(before)))
    }

    /// The opaque that is issued after `before` others.
    const fn nth_opaque(&self, before: u64) -> i32 {
        self.first_opaque.wrapping_add((before as u32).cast_signed())
    }

    /// Returns two counts, both starting at the request with `opaque`: all requests made since, and those up
    /// to the newest request that has received a response.
    pub(crate) fn requests_from(&self, Opaque(opaque): Opaque) -> (u32, u32) {
        let count = |end: i32| u32::try_from(end.wrapping_sub(opaque)).unwrap_or(0);
        let answered = count(self.inner.lock().latest_answered.wrapping_add(1));
        (count(self.nth_opaque(self.requested.load(Relaxed))), answered)
    }

    fn was_issued(&self, opaque: i32) -> bool {
        let issued = self.requested.load(Relaxed).min(self.max_opaques);
        let back = u64::from(self.nth_opaque(issued).wrapping_sub(opaque).cast_unsigned());
        (1..=issued).contains(&back) || (back == 0 && issued > u64::from(u32::MAX))
    }

    /// Adds `record` to table, deadlines and lanes, and wakes the writer.
    #[inline]
    pub(crate) fn submit(
        &self,
        record: &Arc<RequestRecord>,
        expiry: Expiry,
        now: Instant,
    ) -> Result<TimerChange, Refused> {
        let mut inner = self.inner.lock();
        let change = inner.register(record, expiry, now)?;
        // If the lanes are closed, the task that closed them fails the request.
        let pushed = inner.lanes.push(record);
        drop(inner);
        if let Ok(Some(writer)) = pushed {
            writer.wake();
        }
        Ok(change)
    }

    /// [`submit`](Self::submit) without the lanes.
    #[cfg(any(test, feature = "test-support"))]
    pub(crate) fn register(&self, record: &Arc<RequestRecord>, now: Instant) -> Result<(), Refused> {
        self.inner.lock().register(record, Expiry::ByConnection, now).map(drop)
    }

    /// Hands each response to the record with its opaque, all under one lock.
    #[inline]
    pub(crate) fn complete(
        &self,
        responses: impl Iterator<Item = Command>,
        now: Instant,
        completions: &mut Completions,
    ) {
        let mut inner = self.inner.lock();
        for response in responses {
            let opaque = response.opaque().0;
            let Some(mut unmatched) = inner.complete(response, now, completions) else { continue };
            if unmatched == UNKNOWN_OPAQUE {
                unmatched = Unmatched::Unsolicited { ever_used: self.was_issued(opaque) };
            }
            completions.unmatched.push((opaque, unmatched));
        }
        completions.drained |= inner.is_drained();
    }

    /// [`complete`](Self::complete) for one response.
    #[cfg(any(test, feature = "test-support"))]
    pub(crate) fn complete_one(&self, response: Command, now: Instant) -> (Option<Unmatched>, Change) {
        let mut completions = Completions::default();
        self.complete(std::iter::once(response), now, &mut completions);
        completions.release();
        let unmatched = completions.take_unmatched().next().map(|(_, unmatched)| unmatched);
        let change = if completions.take_drained() { Change::NotifyKeeper } else { Change::Minor };
        (unmatched, change)
    }

    /// The code of the pending request or tombstone with `opaque`.
    #[cold]
    pub(crate) fn request_code(&self, opaque: Opaque) -> Option<Code> {
        self.inner.lock().entries.get(opaque.0).map(|entry| entry.record.terms.code)
    }

    /// Removes `record`, if it is in the table.
    pub(crate) fn remove(&self, record: &Arc<RequestRecord>, removal: Removal) -> (bool, Change) {
        let mut inner = self.inner.lock();
        let opaque = record.opaque.0;
        let is_here = inner.entries.get(opaque).is_some_and(|entry| Arc::ptr_eq(&entry.record, record));
        let removed = if is_here { inner.remove(opaque, removal) } else { None };
        let change = if inner.is_drained() { Change::NotifyKeeper } else { Change::Minor };
        drop(inner);
        (removed.is_some(), change)
    }

    pub(crate) fn count_dropped_peer_request(&self) {
        self.inner.lock().counts.counters.dropped_peer_requests += 1;
    }

    pub(crate) fn count_late(&self) {
        self.inner.lock().counts.counters.late += 1;
    }

    pub(crate) fn count_unsolicited(&self) {
        self.inner.lock().counts.counters.unsolicited += 1;
    }

    /// Accepting → Draining. Returns `false` if the table was not accepting. Closing the transport overrides
    /// an earlier reason, because a close does not wait for late responses.
    pub(crate) fn retire(&self, reason: RetireReason, now: Instant) -> bool {
        let mut inner = self.inner.lock();
        match inner.phase {
            Phase::Accepting => {
                inner.phase = Phase::Draining(reason, now);
                self.accepting.store(false, Relaxed);
                return true;
            }
            Phase::Draining(_, since) if reason == RetireReason::Closed => {
                inner.phase = Phase::Draining(reason, since);
            }
            Phase::Draining(..) | Phase::Closed => {}
        }
        false
    }

    /// A lock-free hint whether the table accepts requests. [`submit`](Self::submit) makes the authoritative
    /// check.
    pub(crate) fn is_accepting(&self) -> bool {
        self.accepting.load(Relaxed)
    }

    pub(crate) fn phase(&self) -> Phase {
        self.inner.lock().phase
    }

    /// Refuses all further requests. Returns the previous phase.
    pub(crate) fn close(&self) -> Phase {
        let before = mem::replace(&mut self.inner.lock().phase, Phase::Closed);
        self.accepting.store(false, Relaxed);
        before
    }

    /// Removes all records of a closed table. The caller must fail their requests.
    pub(crate) fn drain(&self) -> Vec<Arc<RequestRecord>> {
        let mut inner = self.inner.lock();
        debug_assert_eq!(inner.phase, Phase::Closed, "closed before it is drained");
        inner.counts.failed += inner.pending() as u64;
        inner.tombstones = Tombstones::default();
        inner.deadlines = DeadlineQueue::default();
        inner.entries.take().map(|entry| entry.record).collect()
    }

    /// The number of requests whose callers wait.
    #[inline]
    pub(crate) fn pending(&self) -> usize {
        self.inner.lock().pending()
    }

    pub(crate) fn counts(&self) -> RequestCounts {
        let inner = self.inner.lock();
        let pending = inner.pending() as u64;
        let tombstones = inner.tombstones.count() as u64;
        RequestCounts { pending, tombstones, ..inner.counts }
    }
}

impl AsMut<LaneState> for Inner {
    #[inline]
    fn as_mut(&mut self) -> &mut LaneState {
        &mut self.lanes
    }
}

impl Inner {
    /// Adds `record` to table and deadlines. The checks are made in the order of the variants of [`Refused`].
    #[inline]
    fn register(
        &mut self,
        record: &Arc<RequestRecord>,
        expiry: Expiry,
        now: Instant,
    ) -> Result<TimerChange, Refused> {
        let opaque = record.opaque.0;
        let limit = record.terms.first_timer();
        // A request that is only overdue may still start.
        if limit.is_some_and(|limit| limit <= now) && !record.terms.may_start(now) {
            return Err(Refused::Expired);
        }
        if !matches!(self.phase, Phase::Accepting) {
            return Err(Refused::Retired);
        }
        if !self.entries.insert(opaque, Entry { record: Arc::clone(record), status: Status::Pending }) {
            return Err(Refused::OpaqueInUse);
        }
        let is_earlier = expiry == Expiry::ByConnection
            && limit.is_some_and(|limit| self.deadlines.add(limit, opaque, is_pending(&self.entries)));
        Ok(if is_earlier { TimerChange::Earlier } else { TimerChange::None })
    }

    pub(super) fn pending(&self) -> usize {
        self.entries.len() - self.tombstones.count()
    }

    /// Whether the generation is retired and no caller waits on it.
    #[inline]
    pub(super) fn is_drained(&self) -> bool {
        matches!(self.phase, Phase::Draining(..)) && self.pending() == 0
    }

    /// `None` if the response completed its request, or will once the writer has applied its poll.
    fn complete(
        &mut self,
        response: Command,
        now: Instant,
        completions: &mut Completions,
    ) -> Option<Unmatched> {
        let opaque = response.opaque().0;
        let Some(entry) = self.entries.get(opaque) else {
            completions.unsolicited.push(response);
            self.counts.counters.unsolicited += 1;
            return Some(UNKNOWN_OPAQUE);
        };
        if opaque.wrapping_sub(self.latest_answered) > 0 {
            self.latest_answered = opaque;
        }
        match entry.record.respond(response, now, &mut completions.deferred) {
            Ok(Effect::Late { by }) => {
                // Counted under this lock, so that whoever holds the late response finds it counted.
                self.counts.counters.late += 1;
                completions.removed.extend(self.remove(opaque, Removal::Failed));
                Some(Unmatched::Late { by })
            }
            Ok(Effect::Postponed) => None,
            Ok(_succeeded) => {
                completions.removed.extend(self.remove(opaque, Removal::Succeeded));
                None
            }
            Err(response) => {
                completions.unsolicited.push(response);
                self.counts.counters.unsolicited += 1;
                Some(Unmatched::Unsolicited { ever_used: true })
            }
        }
    }

    #[inline]
    fn remove(&mut self, opaque: i32, removal: Removal) -> Option<Arc<RequestRecord>> {
        let Entry { record, status } = self.entries.remove(opaque)?;
        match (status, removal) {
            (Status::Pending, Removal::Succeeded) => self.counts.succeeded += 1,
            (Status::Pending, Removal::Failed) => self.counts.failed += 1,
            (Status::Tombstone { .. }, _) => self.tombstones.removed(&self.entries),
        }
        Some(record)
    }
}

/// Returns a predicate that tests whether the request with a given opaque is still pending.
#[inline]
pub(super) fn is_pending(entries: &OpaqueMap<Entry>) -> impl Fn(&i32) -> bool {
    |opaque| entries.get(*opaque).is_some_and(|entry| matches!(entry.status, Status::Pending))
}

/// No entry has this opaque. `ever_used` is a placeholder, because only the outer table knows which opaques
/// were issued.
const UNKNOWN_OPAQUE: Unmatched = Unmatched::Unsolicited { ever_used: false };

#[cfg(test)]
mod tests;
