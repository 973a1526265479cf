//! The functions of a table that the timer of its connection needs.

use std::sync::Arc;

use tokio::time::Instant;

use super::{
    generation::{GenerationTable, Inner},
    opaque_map::OpaqueMap,
    tombstones::{Entry, Status},
};
use crate::core::request::RequestRecord;

/// Who ends a request at its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// The timer of the connection, which [takes](GenerationTable::take_due) it from the table.
    ByConnection,
    /// A timer of its caller.
    ByCaller,
}

/// Whether a new request concerns the timer of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerChange {
    None,
    /// Its limit comes before the one that the timer is set to.
    Earlier,
}

impl GenerationTable {
    /// Fills `due`, up to a length of `max`, with the pending requests whose limit has come at `now`. Returns the next limit.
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
            if let Some(deadline) = record.terms.deadline.at().filter(|at| *at > now) {
                // Only the start-by instant has come.
                deadlines.add(deadline, opaque, is_pending(entries));
            }
            due.push(Arc::clone(record));
        }
        deadlines.next()
    }
}

/// Tells whether the caller of the request with an opaque still waits.
#[inline]
pub(super) fn is_pending(entries: &OpaqueMap<Entry>) -> impl Fn(&i32) -> bool {
    |opaque| entries.get(*opaque).is_some_and(|entry| matches!(entry.status, Status::Pending))
}
