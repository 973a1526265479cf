//! Lists duplicates in bursts, for a reader who compares them with the journal and the logs of a run.

use std::collections::BTreeMap;

use super::{duplicates::Duplicate, timeline::SECOND};

/// Returns one line per burst: duplicates with the same cause, members and queue that follow each other
/// closely.
pub(super) fn list<'a>(duplicates: impl Iterator<Item = Duplicate<'a>>) -> String {
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    for duplicate in duplicates {
        let Duplicate { earlier, later, queue, .. } = &duplicate;
        let kind = format!("{}: {} then {} in {queue}", duplicate.cause_name(), earlier.member, later.member);
        kinds.entry(kind).or_default().push(duplicate);
    }
    let mut lines = Vec::new();
    for (kind, mut duplicates) in kinds {
        duplicates.sort_by_key(|duplicate| duplicate.later.began);
        for burst in duplicates.chunk_by(|a, b| b.later.began - a.later.began < MAX_PAUSE) {
            let Duplicate { id, earlier, later, .. } = &burst[0];
            let gap_ms = (later.began - earlier.began) / 1_000;
            lines.push(format!(
                "{} {} times {kind}, first {id} after {gap_ms} ms\n",
                later.began,
                burst.len()
            ));
        }
    }
    lines.sort();
    lines.concat()
}

/// A longer pause ends a burst.
const MAX_PAUSE: u64 = 3 * SECOND;
