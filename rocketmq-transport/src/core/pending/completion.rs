//! The results of matching responses to requests.

use std::{sync::Arc, time::Duration};

use crate::{
    codec::Command,
    core::{
        budget::PermitBatch,
        request::{Deferred, RequestRecord},
    },
};

/// A response that completed no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unmatched {
    /// The request had already been abandoned, and the response matched its tombstone.
    Late {
        /// The time since the end of the request.
        by: Duration,
    },
    /// No pending request and no tombstone has its opaque.
    Unsolicited {
        /// Whether the generation ever used the opaque.
        ever_used: bool,
    },
    /// The table never issued the owner.
    ForeignOwner,
}

/// The results of a batch of responses, to be applied when no lock is held.
#[derive(Debug, Default)]
pub(crate) struct Completions {
    /// Set if the generation is retired and no caller waits on it any more.
    pub(super) drained: bool,
    /// The responses that completed no request, with their opaques.
    pub(super) unmatched: Vec<(i32, Unmatched)>,
    pub(super) deferred: Vec<Deferred>,
    /// Dropped outside the lock.
    pub(super) removed: Vec<Arc<RequestRecord>>,
    pub(super) unsolicited: Vec<Command>,
    permits: PermitBatch,
}

impl Completions {
    /// Releases the permits of the completed requests, and then wakes their callers.
    pub(crate) fn release(&mut self) {
        for deferred in &mut self.deferred {
            deferred.move_permit(&mut self.permits);
        }
        self.permits.release();
        self.deferred.clear();
        self.removed.clear();
        self.unsolicited.clear();
    }

    /// Takes the responses that completed no request.
    pub(crate) fn take_unmatched(&mut self) -> impl Iterator<Item = (i32, Unmatched)> {
        self.unmatched.drain(..)
    }

    /// Whether the generation is retired and no caller waits on it any more. Resets the flag.
    pub(crate) fn take_drained(&mut self) -> bool {
        std::mem::take(&mut self.drained)
    }
}
