//! Lanes: a connection's write queues, one for control frames and one for data.
//!
//! Each lane is FIFO, and control frames have priority. A queued frame can be withdrawn in constant time.

use std::{
    mem,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use crate::core::{
    budget::Class,
    linked_slab::{LinkedSlab, List},
    request::RequestRecord,
    sync::Mutex,
};

/// The two lanes of one connection. They need no bound of their own: every queued request holds a permit.
///
/// Their lock protects an `S`, which contains their state. In a connection that is the table of pending
/// requests.
#[derive(Debug)]
pub(crate) struct Lanes<S = LaneState> {
    inner: Arc<Mutex<S>>,
}

/// The queued frames, and the writer that waits for them.
#[derive(Debug)]
pub(crate) struct LaneState {
    control: Lane,
    data: Lane,
    /// The number of control frames started since the last data frame.
    streak: usize,
    closed: bool,
    writer: Option<Waker>,
    /// Whether a new frame wakes the writer. While the socket is full, only the close does.
    wake_on_push: bool,
    /// Whether memory is to be released as soon as nothing is queued.
    shrink: bool,
}

/// What the writer does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ready {
    /// Write; this many frames are queued.
    Frames(usize),
    /// Stop: the lanes are closed.
    Closed,
    /// Release memory, as requested; nothing is queued.
    Shrink,
}

/// The lanes are closed; nothing was queued.
#[derive(Debug)]
pub(crate) struct LanesClosed;

#[cfg(test)]
impl Lanes {
    /// Lanes with a lock of their own.
    pub(crate) fn new() -> Self {
        Self::within(Arc::new(Mutex::new(LaneState::new())))
    }
}

impl<S: AsMut<LaneState>> Lanes<S> {
    /// The lanes that are part of `inner`.
    pub(crate) const fn within(inner: Arc<Mutex<S>>) -> Self {
        Self { inner }
    }

    /// Queues `record` at the end of its lane.
    pub(crate) fn push(&self, record: &Arc<RequestRecord>) -> Result<(), LanesClosed> {
        let waker = self.locked(|state| state.push(record))?;
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }

    /// Removes `record`, if it is queued and not taken by the writer. The request must already have been
    /// cancelled.
    pub(crate) fn remove(&self, record: &Arc<RequestRecord>) {
        let removed = self.locked(|state| state.lane(record.terms.class).remove(record));
        drop(removed);
    }

    /// Takes the next records, up to `max_frames` and about `max_bytes`. Their slots stay reserved until the
    /// writer [frees](Self::free_started) them or [puts the records back](Self::put_back).
    ///
    /// Control goes first, at most [`MAX_CONTROL_STREAK`] frames while data waits. Within a lane the order is
    /// kept.
    pub(crate) fn take(&self, max_frames: usize, max_bytes: usize, batch: &mut Vec<Arc<RequestRecord>>) {
        let mut guard = self.inner.lock();
        let LaneState { control, data, streak, .. } = guard.as_mut();
        let mut streak = *streak;
        let mut room = max_bytes as u64;
        let mut next_control = control.list.first();
        let mut next_data = data.list.first();
        while batch.len() < max_frames && room > 0 {
            let from_control = next_control.is_some() && (streak < MAX_CONTROL_STREAK || next_data.is_none());
            let (lane, next) =
                if from_control { (&mut *control, &mut next_control) } else { (&mut *data, &mut next_data) };
            let Some(slot) = *next else { break };
            *next = lane.records.next(slot);
            streak = if from_control { streak + 1 } else { 0 };
            if let Some(Slot { record, frame_bytes }) = lane.records.get_mut(slot)
                && let Some(record) = record.take()
            {
                room = room.saturating_sub(*frame_bytes);
                batch.push(record);
            }
        }
    }

    /// Frees the slots of taken records whose frames were started, in the order in which they were offered.
    pub(crate) fn free_started<'a>(&self, started: impl Iterator<Item = &'a Arc<RequestRecord>>) {
        let mut guard = self.inner.lock();
        let inner = guard.as_mut();
        for record in started {
            inner.streak = if record.terms.class == Class::Control { inner.streak + 1 } else { 0 };
            inner.lane(record.terms.class).free(record.lane_slot());
        }
    }

    /// Frees the slot of a taken record whose request has ended.
    pub(crate) fn free(&self, record: &Arc<RequestRecord>) {
        self.locked(|state| state.lane(record.terms.class).free(record.lane_slot()));
    }

    /// Puts taken records back into their slots, where they can be withdrawn again.
    pub(crate) fn put_back<'a>(&self, records: impl Iterator<Item = &'a Arc<RequestRecord>>) {
        let mut guard = self.inner.lock();
        let inner = guard.as_mut();
        for record in records {
            if let Some(slot) = inner.lane(record.terms.class).records.get_mut(record.lane_slot()) {
                slot.record = Some(Arc::clone(record));
            }
        }
    }

    /// Waits for frames or for the close.
    pub(crate) fn poll_ready(&self, cx: &Context<'_>) -> Poll<Ready> {
        let mut guard = self.inner.lock();
        let inner = guard.as_mut();
        if inner.closed {
            return Poll::Ready(Ready::Closed);
        }
        match inner.len() {
            0 if mem::take(&mut inner.shrink) => {
                let lanes = inner.take_lanes();
                drop(guard);
                drop(lanes);
                Poll::Ready(Ready::Shrink)
            }
            0 => {
                inner.wake_on_push = true;
                inner.register(cx);
                Poll::Pending
            }
            queued => Poll::Ready(Ready::Frames(queued)),
        }
    }

    /// Waits only for the lanes to close. Used while the socket is full.
    pub(crate) fn poll_closed(&self, cx: &Context<'_>) -> Poll<()> {
        let mut guard = self.inner.lock();
        let inner = guard.as_mut();
        if inner.closed {
            return Poll::Ready(());
        }
        inner.wake_on_push = false;
        inner.register(cx);
        Poll::Pending
    }

    /// The number of frames that are queued or offered.
    pub(crate) fn len(&self) -> usize {
        self.locked(|state| state.len())
    }

    /// Asks the writer to release the lanes' memory and its own as soon as nothing is queued.
    pub(crate) fn shrink(&self) {
        let mut guard = self.inner.lock();
        let inner = guard.as_mut();
        inner.shrink = true;
        // If frames are queued, the writer will poll again without a wake-up.
        let waker = if inner.len() == 0 { inner.writer.take() } else { None };
        drop(guard);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Refuses further frames and stops the writer. Queued records stay until [`clear`](Self::clear).
    pub(crate) fn close(&self) {
        let mut guard = self.inner.lock();
        let inner = guard.as_mut();
        inner.closed = true;
        let waker = inner.writer.take();
        drop(guard);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Drops the queued records, whose requests have already failed.
    pub(crate) fn clear(&self) {
        let lanes = self.locked(LaneState::take_lanes);
        drop(lanes);
    }

    fn locked<T>(&self, access: impl FnOnce(&mut LaneState) -> T) -> T {
        access(self.inner.lock().as_mut())
    }
}

#[cfg(test)]
impl AsMut<Self> for LaneState {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

impl LaneState {
    pub(crate) const fn new() -> Self {
        Self {
            control: Lane::new(),
            data: Lane::new(),
            streak: 0,
            closed: false,
            writer: None,
            wake_on_push: false,
            shrink: false,
        }
    }

    /// Queues `record` at the end of its lane. A returned waker is the writer's, to be called after the lock
    /// is released.
    #[inline]
    pub(crate) fn push(&mut self, record: &Arc<RequestRecord>) -> Result<Option<Waker>, LanesClosed> {
        if self.closed {
            return Err(LanesClosed);
        }
        record.set_lane_slot(self.lane(record.terms.class).push(Arc::clone(record)));
        Ok(if self.wake_on_push { self.writer.take() } else { None })
    }

    const fn lane(&mut self, class: Class) -> &mut Lane {
        match class {
            Class::Control => &mut self.control,
            Class::Data | Class::LongPoll => &mut self.data,
        }
    }

    fn len(&self) -> usize {
        self.control.records.len() + self.data.records.len()
    }

    const fn take_lanes(&mut self) -> (Lane, Lane) {
        (mem::replace(&mut self.control, Lane::new()), mem::replace(&mut self.data, Lane::new()))
    }

    fn register(&mut self, cx: &Context<'_>) {
        match &mut self.writer {
            Some(waker) => waker.clone_from(cx.waker()),
            None => self.writer = Some(cx.waker().clone()),
        }
    }
}

/// Queued records, in order.
#[derive(Debug)]
struct Lane {
    records: LinkedSlab<Slot>,
    list: List,
}

#[derive(Debug)]
struct Slot {
    /// `None` while the writer has taken it.
    record: Option<Arc<RequestRecord>>,
    /// A copy, so that the writer does not hold the lock while it fetches a batch of records from the caches
    /// of other cores.
    frame_bytes: u64,
}

impl Lane {
    const fn new() -> Self {
        Self { records: LinkedSlab::new(), list: List::new() }
    }

    #[inline]
    fn push(&mut self, record: Arc<RequestRecord>) -> u32 {
        let frame_bytes = record.terms.frame_bytes();
        self.records.push(&mut self.list, Slot { record: Some(record), frame_bytes })
    }

    /// Removes `record` if its slot still holds it. The slot may have been reused, and while the writer has
    /// taken the record, only the writer may free the slot.
    fn remove(&mut self, record: &Arc<RequestRecord>) -> Option<Arc<RequestRecord>> {
        let slot = record.lane_slot();
        let removed = self.records.get_mut(slot)?.record.take_if(|queued| Arc::ptr_eq(queued, record))?;
        self.free(slot);
        Some(removed)
    }

    /// Frees an empty slot. It does not exist any more if the lanes were cleared while the writer had taken
    /// its record.
    #[inline]
    fn free(&mut self, slot: u32) {
        if self.records.get(slot).is_none() {
            return;
        }
        self.records.unlink(slot, &mut self.list);
        let Slot { record, .. } = self.records.remove(slot);
        debug_assert!(record.is_none(), "a record is not dropped under the lock");
    }
}

/// The number of control frames written in a row while data waits.
const MAX_CONTROL_STREAK: usize = 8;

#[cfg(test)]
mod tests;
