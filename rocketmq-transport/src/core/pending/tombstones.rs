//! Tombstones: abandoned requests whose response may still arrive. Tracks their age, and when each missing
//! response should trigger a check for a silent peer.

use std::{collections::VecDeque, sync::Arc};

use tokio::time::Instant;

use super::opaque_map::OpaqueMap;
use crate::core::request::RequestRecord;

/// A record in the table.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) record: Arc<RequestRecord>,
    pub(super) status: Status,
}

/// Whether an entry is a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// The caller waits.
    Pending,
    /// The request was abandoned. `silence_check_at` is set once its frame is fully written, and cleared
    /// after the check.
    Tombstone { silence_check_at: Option<Instant> },
}

/// The tombstones of one generation.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    /// Each tombstone's creation time and opaque, oldest first. Some may have received their response since;
    /// see [`trim`](Self::trim).
    by_age: VecDeque<(Instant, i32)>,
    count: usize,
    /// The earliest silence check of all tombstones.
    next_check: Option<Instant>,
    /// The earliest silence check of tombstones that were evicted for newer ones.
    evicted_check: Option<Instant>,
}

impl Tombstones {
    pub(super) const fn count(&self) -> usize {
        self.count
    }

    pub(super) const fn next_silence_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// Adds the entry with `opaque`, which has become a tombstone at `now`.
    pub(super) fn add(&mut self, opaque: i32, now: Instant) {
        self.by_age.push_back((now, opaque));
        self.count += 1;
    }

    /// Schedules a silence check; true if it is earlier than all others.
    pub(super) fn schedule_check(&mut self, at: Instant) -> bool {
        let is_earliest = self.next_check.is_none_or(|earliest| at < earliest);
        if is_earliest {
            self.next_check = Some(at);
        }
        is_earliest
    }

    /// Records that a tombstone was removed from `entries`.
    pub(super) fn removed(&mut self, entries: &OpaqueMap<Entry>) {
        self.count -= 1;
        self.trim(entries);
    }

    /// Takes the latest silence check that is due at `until`. No check is returned twice.
    pub(super) fn take_silence_check(
        &mut self,
        entries: &mut OpaqueMap<Entry>,
        until: Instant,
    ) -> Option<Instant> {
        if self.next_check.is_none_or(|at| at > until) {
            return None;
        }
        let mut due = self.evicted_check.take_if(|at| *at <= until);
        let mut next = self.evicted_check;
        for entry in entries.values_mut() {
            let Status::Tombstone { silence_check_at } = &mut entry.status else { continue };
            match *silence_check_at {
                Some(at) if at <= until => {
                    *silence_check_at = None;
                    due = due.max(Some(at));
                }
                Some(at) => next = Some(next.map_or(at, |next| next.min(at))),
                None => {}
            }
        }
        self.next_check = next;
        due
    }

    /// Evicts the tombstones created at or before `horizon`, and reports when the oldest remaining one was
    /// created.
    pub(super) fn evict_until(
        &mut self,
        entries: &mut OpaqueMap<Entry>,
        horizon: Option<Instant>,
    ) -> (Vec<Arc<RequestRecord>>, Option<Instant>) {
        let mut evicted = Vec::new();
        while let Some(&(made, opaque)) = self.by_age.front() {
            let is_tombstone = is_tombstone(entries, opaque);
            if is_tombstone && horizon.is_none_or(|horizon| made > horizon) {
                return (evicted, Some(made));
            }
            self.by_age.pop_front();
            if is_tombstone {
                self.count -= 1;
                evicted.extend(entries.remove(opaque).map(|entry| entry.record));
            }
        }
        (evicted, None)
    }

    /// Removes the oldest tombstones until `max` are left. Their silence checks remain: otherwise a steady
    /// flow of new tombstones would evict each before its check.
    pub(super) fn evict_beyond(
        &mut self,
        entries: &mut OpaqueMap<Entry>,
        max: usize,
    ) -> Vec<Arc<RequestRecord>> {
        let mut evicted = Vec::new();
        while self.count > max
            && let Some((_, opaque)) = self.by_age.pop_front()
        {
            if !is_tombstone(entries, opaque) {
                continue;
            }
            let Some(Entry { record, status }) = entries.remove(opaque) else { continue };
            self.removed(entries);
            if let Status::Tombstone { silence_check_at: Some(at) } = status {
                self.evicted_check = Some(self.evicted_check.map_or(at, |first| first.min(at)));
            }
            evicted.push(record);
        }
        evicted
    }

    /// Releases memory that is not needed.
    pub(super) fn shrink(&mut self) {
        self.by_age.shrink_to(2 * self.by_age.len());
    }

    /// Removes answered tombstones from the list: at its front, and everywhere once they are more than half
    /// of it.
    fn trim(&mut self, entries: &OpaqueMap<Entry>) {
        while self.by_age.front().is_some_and(|(_, opaque)| !is_tombstone(entries, *opaque)) {
            self.by_age.pop_front();
        }
        if self.by_age.len() > 2 * self.count {
            self.by_age.retain(|(_, opaque)| is_tombstone(entries, *opaque));
        }
    }

    #[cfg(test)]
    pub(super) fn listed(&self) -> usize {
        self.by_age.len()
    }
}

fn is_tombstone(entries: &OpaqueMap<Entry>, opaque: i32) -> bool {
    entries.get(opaque).is_some_and(|entry| entry.status != Status::Pending)
}
