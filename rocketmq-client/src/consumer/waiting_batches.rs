//! The batches that wait for more messages, where a shutdown can reach them.

use std::{
    collections::HashMap,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// An application may keep the future of a batch without polling it. So the future leaves its messages here while it waits.
pub(crate) struct WaitingBatches<D>(Mutex<State<D>>);

struct State<D> {
    batches: HashMap<BatchId, Vec<D>>,
    next_id: u64,
    is_closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct BatchId(u64);

impl<D> WaitingBatches<D> {
    /// Takes the messages out of `batch`, unless the consumer is closed.
    pub(crate) fn deposit(&self, batch: &mut Vec<D>) -> Option<BatchId> {
        let mut state = self.state();
        let id = (!state.is_closed).then_some(BatchId(state.next_id))?;
        state.next_id += 1;
        state.batches.insert(id, mem::take(batch));
        Some(id)
    }

    /// Returns the messages of a batch. There are none if the consumer has taken them back.
    pub(crate) fn withdraw(&self, id: BatchId) -> Vec<D> {
        self.state().batches.remove(&id).unwrap_or_default()
    }

    /// Returns all messages, and takes no more.
    pub(crate) fn close(&self) -> Vec<D> {
        let mut state = self.state();
        state.is_closed = true;
        state.batches.drain().flat_map(|(_, batch)| batch).collect()
    }

    fn state(&self) -> MutexGuard<'_, State<D>> {
        // No code that can panic runs under the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<D> Default for WaitingBatches<D> {
    fn default() -> Self {
        Self(Mutex::new(State { batches: HashMap::new(), next_id: 0, is_closed: false }))
    }
}
