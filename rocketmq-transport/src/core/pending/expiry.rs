//! Pending table operations used by the connection's deadline timer.

use std::sync::Arc;

use tokio::time::Instant;

use super::{
    generation::{GenerationTable, Inner, is_pending},
    tombstones::{Entry, Status},
};
use crate::core::request::RequestRecord;

impl GenerationTable {
    /// Reschedules a due request to expire `at` a later time, if it is still pending then.
    pub(crate) fn postpone(&self, record: &RequestRecord, at: Instant) {
        let mut guard = self.inner.lock();
        let Inner { entries, deadlines, .. } = &mut *guard;
        deadlines.add(at, record.opaque.0, is_pending(entries));
    }

    /// Whether a pending request `matches`.
    pub(crate) fn has_pending(&self, matches: impl Fn(&RequestRecord) -> bool) -> bool {
        let inner = self.inner.lock();
        inner.pending() > 0
            && inner.entries.values().any(|entry| entry.status == Status::Pending && matches(&entry.record))
    }

    /// Fills `due`, up to a length of `max`, with the pending requests that are due at `now`. Returns when
    /// the next request is due.
    pub(crate) fn take_due(
        &self,
        now: Instant,
        max: usize,
        due: &mut Vec<Arc<RequestRecord>>,
    ) -> Option<Instant> {
        let mut guard = self.inner.lock();
        let Inner { entries, deadlines, .. } = &mut *guard;
        while due.len() < max
            && let Some(opaque) = deadlines.take_due(now, is_pending(entries))
            && let Some(Entry { record, .. }) = entries.get(opaque)
        {
            if let Some(next) = record.terms.next_timer(now) {
                // The deadline has not come yet, so the request may continue.
                deadlines.add(next, opaque, is_pending(entries));
            }
            due.push(Arc::clone(record));
        }
        deadlines.next()
    }
}
