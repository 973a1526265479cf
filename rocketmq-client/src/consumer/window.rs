//! The messages that a consumer has received and not handed out, and the room for more.

use std::{
    collections::VecDeque,
    num::NonZeroUsize,
    ops::Deref,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Notify, futures::Notified},
    task::yield_now,
    time::Instant,
};

use super::error::ReceiveError;
use crate::message::received::ReceivedMessage;

/// The buffer of a consumer, with a limit by messages and by bytes.
///
/// Requests ask for no more messages than there is room for. Everything that arrives is stored, also beyond the limits, so that no
/// response has to wait for the application.
#[derive(Debug)]
pub(crate) struct Window<M> {
    limits: WindowLimits,
    state: Mutex<WindowState<M>>,
    /// Notified when a message arrives, or a request fails.
    arrived: Notify,
    /// Notified when there is room again.
    freed: Notify,
    /// Held by the requester that gets the next room, so that requesters take turns.
    turn: tokio::sync::Mutex<()>,
}

/// The limits of a window.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowLimits {
    pub(super) messages: usize,
    /// No request is made while the bodies in the buffer have this many bytes.
    pub(super) bytes: usize,
}

#[derive(Debug)]
struct WindowState<M> {
    messages: VecDeque<M>,
    /// The number of buffered messages that are not in `messages`. They count in `bytes` as well.
    external: usize,
    bytes: usize,
    /// The current limit by messages, which is lower than that of the settings if messages have waited for too long. Each requester may ask
    /// for one in any case.
    max_messages: usize,
    /// The number of messages that requests in flight ask for.
    requested: usize,
    /// The part of them that brokers may hold for the poll time.
    held: usize,
    /// The number of requesters that share the room.
    requesters: usize,
    /// The room that a requester waits for. `None` once it is woken.
    wanted: Option<Demand>,
    /// When a receiver has woken another one, until that runs.
    woken: Option<Instant>,
    is_closed: bool,
    failure: Option<ReceiveError>,
}

/// What a requester would like to ask for.
#[derive(Clone, Copy, Debug)]
struct Demand {
    max: usize,
    may_be_held: bool,
}

/// A message in a window.
pub(crate) trait Buffered {
    /// The bytes that it takes while it is buffered.
    fn body_len(&self) -> usize;
}

/// Room for the messages that one request asks for. Its drop gives it back.
#[derive(Debug)]
pub(crate) struct Room<'a, M> {
    window: &'a Window<M>,
    pub(super) messages: usize,
    /// Whether the window is too small for requests of all requesters at the same time.
    pub(super) is_contended: bool,
    /// Its part of [`WindowState::held`].
    held: usize,
}

impl<M: Buffered> Window<M> {
    pub(super) fn new(limits: WindowLimits) -> Self {
        Self {
            limits,
            state: Mutex::new(WindowState {
                messages: VecDeque::new(),
                external: 0,
                bytes: 0,
                max_messages: limits.messages,
                requested: 0,
                held: 0,
                requesters: 1,
                wanted: None,
                woken: None,
                is_closed: false,
                failure: None,
            }),
            arrived: Notify::new(),
            freed: Notify::new(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Sets the number of requesters, each of which gets an equal share of the room. So a request that is held because there is no message
    /// leaves room for the others.
    pub(super) fn set_requesters(&self, requesters: usize) {
        self.state().requesters = requesters.max(1);
        self.freed.notify_one();
    }

    /// Waits for room for at least half of the requester's share or of `max`, and takes up to all of it. There is none once the window is
    /// closed. Cancel safe.
    pub(super) async fn reserve(&self, max: usize) -> Room<'_, M> {
        self.wait_for_room(Demand { max, may_be_held: true }).await
    }

    /// The same for a request that is not held, because the queue has messages. It may exceed its share, so that many queues do not mean
    /// small requests.
    pub(super) async fn reserve_briefly(&self, max: usize) -> Room<'_, M> {
        self.wait_for_room(Demand { max, may_be_held: false }).await
    }

    async fn wait_for_room(&self, demand: Demand) -> Room<'_, M> {
        let _turn = self.turn.lock().await;
        loop {
            self.until_free(demand).await;
            if let Some(room) = self.try_reserve(demand, WindowState::share) {
                return room;
            }
            // Receivers that are ready to run make room for a larger request.
            yield_now().await;
            if let Some(room) = self.try_reserve(demand, WindowState::least) {
                return room;
            }
        }
    }

    /// Only the requester with the turn may wait here.
    async fn until_free(&self, demand: Demand) {
        loop {
            let freed = self.freed.notified();
            {
                let mut state = self.state();
                state.wanted = Some(demand);
                if state.ends_wait(self.limits) {
                    return;
                }
            }
            freed.await;
        }
    }

    /// `needed` gives the room that has to be free.
    fn try_reserve(
        &self,
        demand: Demand,
        needed: fn(&WindowState<M>, WindowLimits, Demand) -> usize,
    ) -> Option<Room<'_, M>> {
        let mut state = self.state();
        if !state.has_room(self.limits, needed(&state, self.limits, demand)) {
            return None;
        }
        let messages = state.free(self.limits).min(state.share(self.limits, demand));
        let held = if demand.may_be_held { messages } else { 0 };
        state.requested += messages;
        state.held += held;
        let is_contended = state.requesters > self.limits.messages;
        Some(Room { window: self, messages, is_contended, held })
    }

    /// Stores the messages of a response. Returns them if the window is closed.
    pub(super) fn push(&self, messages: Vec<M>) -> Vec<M> {
        let mut state = self.state();
        if state.is_closed {
            return messages;
        }
        state.bytes += messages.iter().map(M::body_len).sum::<usize>();
        state.messages.extend(messages);
        state.failure = None;
        drop(state);
        self.arrived.notify_one();
        Vec::new()
    }

    /// Counts messages that the caller keeps itself, because they are not handed out in the order of their arrival. Their number and bytes
    /// have changed from `before` to `after`.
    pub(super) fn recount(&self, before: (usize, usize), after: (usize, usize)) {
        let mut state = self.state();
        (state.external, state.bytes) =
            (state.external + after.0 - before.0, state.bytes + after.1 - before.1);
        let has_room = state.ends_wait(self.limits);
        drop(state);
        if has_room {
            self.freed.notify_one();
        }
    }

    /// Wakes a receiver for such a message.
    pub(super) fn wake(&self) {
        self.arrived.notify_one();
    }

    /// A receiver has taken such a message at `now`, and left others.
    pub(super) fn wake_another(&self, now: Instant) {
        let needs_receiver = self.state().needs_receiver(now);
        if needs_receiver {
            self.wake();
        }
    }

    /// Makes one receiver fail, unless a message arrives first.
    pub(super) fn fail(&self, failure: ReceiveError) {
        self.state().failure = Some(failure);
        self.arrived.notify_one();
    }

    /// Waits for a message or a failure. One of the receivers that wait is woken, and wakes the next one if there is more.
    pub(super) fn arrived(&self) -> Notified<'_> {
        self.arrived.notified()
    }

    /// Waits for `arrived` as a receiver that looks for a message next.
    pub(super) async fn wait(&self, arrived: Notified<'_>) {
        arrived.await;
        self.state().woken = None;
    }

    /// Adds buffered messages to `first` while they are `ready`, up to `max` messages and the limit by bytes. That counts the bodies as
    /// they are handed out, since they expand then. `ready` runs under the lock.
    pub(super) fn batch<T: Deref<Target = ReceivedMessage>>(
        &self,
        first: T,
        max: NonZeroUsize,
        ready: impl Fn(&M) -> bool,
        hand_out: impl Fn(M) -> Option<T>,
    ) -> Vec<T> {
        let (mut bytes, mut batch, now) = (first.body().len(), vec![first], Instant::now());
        while batch.len() < max.get()
            && bytes < self.limits.bytes
            && let Some(next) = self.pop_if(now, &ready)
        {
            if let Some(message) = hand_out(next) {
                bytes += message.body().len();
                batch.push(message);
            }
        }
        batch
    }

    /// Takes the next message.
    pub(super) fn pop(&self, now: Instant) -> Option<M> {
        self.pop_if(now, |_| true)
    }

    fn pop_if(&self, now: Instant, ready: impl Fn(&M) -> bool) -> Option<M> {
        let mut state = self.state();
        let message = state.messages.pop_front_if(|next| ready(next))?;
        state.bytes -= message.body_len();
        let needs_receiver = !state.messages.is_empty() && state.needs_receiver(now);
        let has_room = state.ends_wait(self.limits);
        drop(state);
        if needs_receiver {
            self.arrived.notify_one();
        }
        if has_room {
            self.freed.notify_one();
        }
        Some(message)
    }

    /// Adapts the limit to the receivers: lowers it by the number of messages that have waited for too long. If there are none, a receiver
    /// waits for a message, and the limit is raised.
    pub(super) fn adapt(&self, expired: usize) {
        let mut state = self.state();
        state.max_messages = match expired {
            0 => self.limits.messages.min(state.max_messages + 1),
            _ => state.max_messages.saturating_sub(expired),
        };
        if state.wanted.is_some() {
            drop(state);
            // The share of the requester may have changed.
            self.freed.notify_one();
        }
    }

    /// Takes the failure for one receiver.
    pub(super) fn take_failure(&self) -> Option<ReceiveError> {
        self.state().failure.take()
    }

    /// Closes the window and returns its messages. It stores no more.
    pub(super) fn close(&self) -> VecDeque<M> {
        let mut state = self.state();
        state.is_closed = true;
        state.bytes = 0;
        std::mem::take(&mut state.messages)
    }
}

impl<M> Window<M> {
    fn state(&self) -> MutexGuard<'_, WindowState<M>> {
        // No code that can panic runs under the lock while the state is inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M> WindowState<M> {
    fn max_messages(&self, limits: WindowLimits) -> usize {
        self.max_messages.max(self.requesters.min(limits.messages))
    }

    /// The most messages that one request may ask for.
    fn share(&self, limits: WindowLimits, Demand { max, may_be_held }: Demand) -> usize {
        let limit = self.max_messages(limits);
        let burst =
            if may_be_held { 0 } else { (limit / MIN_BRIEF_REQUESTS).min(limit.saturating_sub(self.held)) };
        (limit / self.requesters).max(burst).min(max).max(1)
    }

    /// The fewest messages that are worth a request. While many responses are on their way, a smaller request would only cost time.
    fn least(&self, limits: WindowLimits, demand: Demand) -> usize {
        let share = self.share(limits, demand);
        if self.requested - self.held >= MANY_REQUESTS * share { share } else { share.div_ceil(2) }
    }

    /// The number of messages that may be requested.
    fn free(&self, limits: WindowLimits) -> usize {
        self.max_messages(limits).saturating_sub(self.messages.len() + self.external + self.requested)
    }

    fn has_room(&self, limits: WindowLimits, messages: usize) -> bool {
        !self.is_closed && self.free(limits) >= messages && self.bytes < limits.bytes
    }

    /// Whether a receiver that leaves messages has to wake another one. A quick receiver empties the buffer before the one that it has
    /// woken runs, so more of them would find nothing.
    fn needs_receiver(&mut self, now: Instant) -> bool {
        let is_due = self.woken.is_none_or(|woken| now - woken >= WAKE_INTERVAL);
        if is_due {
            self.woken = Some(now);
        }
        is_due
    }

    /// Whether a requester waits and now has its room. The caller has to wake it then.
    fn ends_wait(&mut self, limits: WindowLimits) -> bool {
        self.wanted.is_some_and(|wanted| self.has_room(limits, self.least(limits, wanted)))
            && self.wanted.take().is_some()
    }
}

impl<M> Drop for Room<'_, M> {
    fn drop(&mut self) {
        let mut state = self.window.state();
        state.requested -= self.messages;
        state.held -= self.held;
        let has_room = state.ends_wait(self.window.limits);
        drop(state);
        if has_room {
            self.window.freed.notify_one();
        }
    }
}

/// This many requests that exceed their share fit into a window.
const MIN_BRIEF_REQUESTS: usize = 32;
/// This many requests that are not held keep the receivers busy.
const MANY_REQUESTS: usize = 8;
/// A receiver wakes a further one if the last one has not run for this time, because its thread is busy.
const WAKE_INTERVAL: Duration = Duration::from_micros(50);

#[cfg(test)]
mod tests;
