//! Stores the messages of batches that are waiting to fill (see `receive.rs`), so that a shutdown can reclaim
//! them.

use std::{any::Any, collections::BTreeMap, mem};

use crate::runtime::sync::Mutex;

/// An application may keep a batch future without polling it, so the future deposits its messages here while
/// it waits.
///
/// The delivery type is erased, because deliveries refer to the consumer that owns this value.
#[derive(Debug, Default)]
pub(crate) struct WaitingBatches(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    batches: BTreeMap<BatchId, WaitingBatch>,
    next_id: u64,
    is_closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchId(u64);

/// The deliveries of one batch. Dropping this value drops them.
#[derive(Debug)]
pub(crate) struct WaitingBatch(Box<dyn Any + Send>);

impl WaitingBatches {
    /// Takes the messages out of `batch`, unless the consumer is closed.
    pub(crate) fn deposit<D: Send + 'static>(&self, batch: &mut Vec<D>) -> Option<BatchId> {
        let mut state = self.0.lock();
        if state.is_closed {
            return None;
        }
        let id = BatchId(state.next_id);
        state.next_id += 1;
        state.batches.insert(id, WaitingBatch(Box::new(mem::take(batch))));
        Some(id)
    }

    /// Returns a batch, unless the consumer has taken it back.
    pub(crate) fn withdraw(&self, id: BatchId) -> Option<WaitingBatch> {
        self.0.lock().batches.remove(&id)
    }

    /// Removes and returns all batches, and refuses later deposits.
    pub(crate) fn close(&self) -> Vec<WaitingBatch> {
        let mut state = self.0.lock();
        state.is_closed = true;
        mem::take(&mut state.batches).into_values().collect()
    }
}

impl WaitingBatch {
    pub(crate) fn into_deliveries<D: 'static>(self) -> Vec<D> {
        *self.0.downcast().expect("a consumer has one type of delivery")
    }
}
