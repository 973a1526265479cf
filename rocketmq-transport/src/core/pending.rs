//! The pending-request table, which matches responses to requests. Each physical connection is a generation,
//! identified by its owner.

mod completion;
mod counters;
mod deadline_queue;
mod expiry;
mod generation;
mod maintenance;
mod opaque_map;
mod tombstones;

use std::{
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use dashmap::DashMap;
use rustc_hash::FxBuildHasher;

use crate::core::generation::PendingRequestOwner;

pub use self::counters::Counters;
pub(crate) use self::{
    completion::{Completions, Unmatched},
    counters::RequestCounts,
    generation::{Change, Expiry, GenerationLanes, GenerationTable, Phase, Refused, Removal, TimerChange},
};

/// The requests that await a response on all connections of a transport, keyed by (owner, opaque).
///
/// A concurrent map leads from the owner to the table of its generation, so that connections never contend
/// for a lock.
#[derive(Debug)]
pub(crate) struct PendingRequestTable {
    generations: DashMap<PendingRequestOwner, Arc<GenerationTable>, FxBuildHasher>,
    issued: AtomicU64,
    /// Distinguishes the owners of this table from those of others.
    tag: u64,
}

impl PendingRequestTable {
    pub(crate) fn new() -> Self {
        // Every `RandomState` has a new seed, so that no two tables have the same tag.
        let tag = RandomState::new().hash_one(());
        Self { generations: DashMap::default(), issued: AtomicU64::new(0), tag }
    }

    /// Creates the table of a new generation, under a new owner.
    pub(crate) fn open(&self, first_opaque: i32, opaques: u64) -> Arc<GenerationTable> {
        // Only needs to be unique, hence `Relaxed`.
        let number = self.issued.fetch_add(1, Relaxed) + 1;
        let owner = PendingRequestOwner::new(self.tag, number);
        let table = Arc::new(GenerationTable::new(owner, first_opaque, opaques));
        self.generations.insert(owner, Arc::clone(&table));
        table
    }

    /// Returns the table for `owner`. If there is none, the error classifies any response for that owner.
    pub(crate) fn of(&self, owner: PendingRequestOwner) -> Result<Arc<GenerationTable>, Unmatched> {
        match self.generations.get(&owner) {
            Some(table) => Ok(Arc::clone(&table)),
            None if owner.is_of(self.tag) => Err(Unmatched::Unsolicited { ever_used: true }),
            None => Err(Unmatched::ForeignOwner),
        }
    }

    /// Removes a closed and drained generation, and releases memory after many of them.
    pub(crate) fn remove(&self, owner: PendingRequestOwner) {
        self.generations.remove(&owner);
        if self.generations.capacity() / 4 > self.generations.len().max(MIN_CAPACITY) {
            self.generations.shrink_to_fit();
        }
    }
}

/// The number of generations below which no memory is released.
const MIN_CAPACITY: usize = 64;
