//! Pending table operations used by the channel's maintenance task (the keeper): tombstones, silence checks,
//! snapshots and releasing memory.

use std::sync::Arc;

use tokio::time::Instant;

use super::{
    generation::{Change, GenerationTable, Inner, is_pending},
    tombstones::Status,
};
use crate::core::request::RequestRecord;

impl GenerationTable {
    /// Turns the entry of `record` into a tombstone. `silence_check_at` is known once the last byte of the
    /// frame has been written.
    ///
    /// Only the first tombstone notifies the keeper. It finds later ones when the first expires.
    pub(crate) fn add_tombstone(
        &self,
        record: &Arc<RequestRecord>,
        silence_check_at: Option<Instant>,
        now: Instant,
    ) -> Change {
        let opaque = record.opaque.0;
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let entry = inner.entries.get_mut(opaque).filter(|entry| Arc::ptr_eq(&entry.record, record));
        let mut is_earliest = false;
        if let Some(entry) = entry {
            if entry.status == Status::Pending {
                inner.tombstones.add(opaque, now);
                inner.counts.failed += 1;
                entry.status = Status::Tombstone { silence_check_at: None };
            }
            // The writer, which has finished the frame, may get here before the caller, whose deadline came
            // earlier.
            if let Some(at) = silence_check_at {
                entry.status = Status::Tombstone { silence_check_at };
                is_earliest = inner.tombstones.schedule_check(at);
            }
        }
        let notify = inner.is_drained() || is_earliest || inner.tombstones.count() == 1;
        if notify { Change::NotifyKeeper } else { Change::Minor }
    }

    /// Removes the oldest tombstones until `max` are left.
    pub(crate) fn evict_beyond(&self, max: usize) -> Vec<Arc<RequestRecord>> {
        let mut guard = self.inner.lock();
        let Inner { entries, tombstones, .. } = &mut *guard;
        if tombstones.count() > max { tombstones.evict_beyond(entries, max) } else { Vec::new() }
    }

    /// Evicts the tombstones created at or before `horizon`, and reports when the oldest remaining one was
    /// created.
    pub(crate) fn evict_until(&self, horizon: Option<Instant>) -> (Vec<Arc<RequestRecord>>, Option<Instant>) {
        let mut guard = self.inner.lock();
        let Inner { entries, tombstones, .. } = &mut *guard;
        tombstones.evict_until(entries, horizon)
    }

    /// Takes the latest silence check that is due at `until`. No check is returned twice.
    pub(crate) fn take_silence_check(&self, until: Instant) -> Option<Instant> {
        let mut guard = self.inner.lock();
        let Inner { entries, tombstones, .. } = &mut *guard;
        tombstones.take_silence_check(entries, until)
    }

    /// When to check next whether the peer is silent.
    pub(crate) fn next_silence_check(&self) -> Option<Instant> {
        self.inner.lock().tombstones.next_silence_check()
    }

    /// Copies up to `max` records, in no order. Also returns how many there are.
    pub(crate) fn records(&self, max: usize) -> (Vec<Arc<RequestRecord>>, usize) {
        let inner = self.inner.lock();
        let records = inner.entries.values().take(max).map(|entry| Arc::clone(&entry.record)).collect();
        (records, inner.entries.len())
    }

    /// Releases memory that is not needed for the current entries. False if there are so many that another
    /// call is worthwhile.
    pub(crate) fn shrink(&self) -> bool {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        inner.deadlines.shrink(inner.pending(), is_pending(&inner.entries));
        inner.entries.shrink();
        inner.tombstones.shrink();
        inner.entries.len() <= FEW
    }
}

/// The memory of this many entries is not worth releasing.
const FEW: usize = 64;
