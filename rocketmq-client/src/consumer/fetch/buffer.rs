//! The fetch engine's message buffer: a state machine with no lock, tasks or I/O of its own.
//!
//! Pullers add messages, receivers take them, deliveries report outcomes, and commit loops read offsets. All
//! of them take the lock in `flow::window`. The buffer never wakes a task directly: it collects [`Signal`]s,
//! which the caller sends after unlocking.
//!
//! # Parts
//!
//! | part | tracks |
//! |---|---|
//! | [`QueueState`] | one queue: its buffered *entries* (messages, unreadable records and errors), its next pull, and the offset to commit |
//! | [`Slot`] | what the buffer has last counted for that queue, so that an update adjusts the totals by the difference |
//! | [`ReadyList`] | the queues that have a ready entry, in the order in which receivers serve them |
//! | [`Quotas`] | each queue's *quota*, its part of the capacity. All queues get an equal quota, and one with a backlog at its broker may borrow more. |
//! | [`Pauses`] | which queues the application has paused, whether or not they are assigned |
//!
//! # The life of a message
//!
//! 1. A puller asks for the queue's [`demand`](Buffer::demand). Two limits apply: the quota, and the *span*,
//!    which is the distance from the queue's first unfinished message to its next pull offset.
//! 2. The puller adds the response with [`update`](Buffer::update). A message is *ready* unless it waits for
//!    a retry or for an earlier message with its ordering key, or its queue may not deliver.
//! 3. A receiver takes it with [`next`](Buffer::next), and gets a [`Ticket`] for it. The message has now
//!    *begun*, and is in progress.
//! 4. The ticket comes back through `update`. The message is then finished, or returns to the buffer for a
//!    retry.
//!
//! # The life of a queue
//!
//! ```text
//! assign ──▶ Active ──advance, close──▶ Draining ──advance, close──▶ Released ──remove──▶ (gone)
//!               ▲                          │
//!               └────────reactivate────────┘         every phase ──advance──▶ Lost ──remove──▶ (gone)
//! ```
//!
//! A queue may skip a [`Phase`], but only `reactivate` goes back. An active queue is pulled and delivers,
//! unless it is paused. A draining queue is being given up, and at most delivers messages that later ones
//! have overtaken. A released queue only waits for its last commit, and a lost one may already belong to
//! another member. A queue with a *lease*, the time for which a group member trusts its lock, also stops
//! delivering when that expires.
//!
//! Closing the buffer is final: no assigned queue becomes active afterwards. Closing does not affect the
//! temporary queues from `add_unnamed`.

mod activity;
mod backlog;
mod cursor;
mod deferred;
mod lease;
mod lifecycle;
mod offset_set;
mod offset_tracker;
mod queue;
mod quotas;
mod ready_list;
mod signals;
mod stored;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use rustc_hash::FxHashMap;
use tokio::time::Instant;

pub(crate) use self::{
    backlog::{BatchKeys, BufferEntry, EntryContent},
    cursor::{Epoch, PullStart},
    lease::{LOCK_LIFE, QueueLease},
    lifecycle::Phase,
    queue::{Leftovers, Pulled, QueueId, QueueState, StoredMessage, Ticket},
    signals::{BrokerSignals, DueSignals, FinalRecommit, QueueSignals, Signal},
    stored::CommitBlock,
};
use self::{
    quotas::{Quotas, Usage},
    ready_list::ReadyList,
};
use crate::{
    consumer::{
        flow::window::{Buffered, Prefetch, Size},
        long_poll::MAX_BATCH,
        offsets::position::QueuePosition,
    },
    message::queue::MessageQueue,
};

/// A consumer's queues and their messages. Every change to a queue goes through [`update`](Self::update),
/// which keeps the totals and the ready list consistent.
#[derive(Debug)]
pub(crate) struct Buffer {
    rules: BufferRules,
    queues: FxHashMap<QueueId, Box<Slot>>,
    /// The assigned queues by name. Excludes the temporary queues from [`add_unnamed`](Self::add_unnamed).
    names: BTreeMap<MessageQueue, QueueId>,
    /// The number in the last [`QueueId`]. A queue that is assigned again gets a new id.
    next_number: u64,
    ready: ReadyList<QueueId>,
    /// Whether a draining queue may be in `ready`. Each update of such a queue sets it, and a search that
    /// finds none clears it.
    may_have_draining: bool,
    /// What counts toward the window's limits. It omits the excess of queues that cannot deliver.
    size: Size,
    quotas: Quotas,
    /// The queue that keeps a failed ordered batch beyond its quota. The others are *trimmed*: they drop the
    /// excess, and pull it again once a message has finished.
    untrimmed: Option<QueueId>,
    pauses: Pauses,
    /// Seeks and resets for queues that are not assigned yet. They are applied on assignment.
    moves: BTreeMap<MessageQueue, Move>,
    is_closed: bool,
    /// The commit state of the queues that were removed after the close, for the shutdown report.
    removed: CommitCounts,
    /// The messages left behind in queues that [`advance`](Self::advance) has released after the close.
    leftovers: Leftovers,
    signals: DueSignals,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct BufferRules {
    pub(crate) limits: Size,
    pub(crate) prefetch: Prefetch,
    /// The byte limit up to which the buffer may grow for ordered batches.
    pub(crate) max_grown_bytes: usize,
    /// How many offsets a queue may be read ahead of its first unfinished message.
    pub(crate) max_span: Option<u32>,
    /// Whether pulls must stay within their queue's quota, because messages can stay buffered for a long
    /// time.
    pub(crate) has_strict_quotas: bool,
    /// Whether messages wait for a failed one in their queue or with their key.
    pub(crate) is_ordered: bool,
    /// Whether a draining queue still delivers messages that later messages have overtaken.
    pub(crate) fills_gaps: bool,
    /// Whether a queue needs a valid lease to deliver messages.
    pub(crate) needs_leases: bool,
}

#[derive(Debug)]
struct Slot {
    queue: QueueState,
    /// This queue's contribution to [`Buffer::size`].
    counted: Size,
    /// This queue's contribution to [`Buffer::quotas`].
    usage: Usage,
    /// The next pull's offset, while the puller waits for [`Signal::Demand`].
    waiting_pull: Option<i64>,
    /// Whether the queue is in [`Buffer::ready`].
    is_listed: bool,
    /// Whether the queue's lease was found to have expired. Expiry is permanent.
    is_expired: bool,
}

/// Which queues the application has paused. This also applies to queues that are assigned later.
#[derive(Debug, Default)]
struct Pauses {
    is_paused_by_default: bool,
    /// The queues whose state is the opposite of the default.
    exceptions: BTreeSet<MessageQueue>,
}

impl Pauses {
    fn is_paused(&self, name: &MessageQueue) -> bool {
        self.is_paused_by_default != self.exceptions.contains(name)
    }

    fn set(&mut self, name: MessageQueue, is_paused: bool) {
        if is_paused == self.is_paused_by_default {
            self.exceptions.remove(&name);
        } else {
            self.exceptions.insert(name);
        }
    }
}

/// A change of a queue's read position.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Move {
    Seek(QueuePosition),
    /// An operator's reset to this offset.
    Reset(i64),
}

/// How to assign a static topic's queue that is still assigned at another broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMoved {
    /// The queue is removed there, and passes its position on.
    Replace,
    /// The queue is not assigned.
    Wait,
}

/// What keeps a queue from being pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    /// The queue has reached `max_span`.
    Span,
    /// The queue's quota is full of messages that wait for their key or for a retry.
    Quota,
}

/// Queue counts by commit state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommitCounts {
    pub(crate) committed: usize,
    pub(crate) uncommitted: usize,
    /// The queues that have not found their start offset, and so have nothing to commit.
    pub(crate) unpositioned: usize,
}

impl Buffer {
    pub(crate) fn new(rules: BufferRules) -> Self {
        Self {
            rules,
            queues: FxHashMap::default(),
            names: BTreeMap::new(),
            next_number: 0,
            ready: ReadyList::default(),
            may_have_draining: false,
            size: Size::default(),
            quotas: Quotas::new(rules.limits, rules.prefetch, rules.max_grown_bytes),
            untrimmed: None,
            pauses: Pauses::default(),
            moves: BTreeMap::new(),
            is_closed: false,
            removed: CommitCounts::default(),
            leftovers: Leftovers::default(),
            signals: DueSignals::default(),
        }
    }

    /// Adds a queue unless it is already assigned. `topic` is an index into the consumer's topics.
    pub(crate) fn assign(
        &mut self,
        name: MessageQueue,
        topic: usize,
        signals: QueueSignals,
        now: Instant,
    ) -> QueueId {
        if let Some(id) = self.find(&name) {
            return id;
        }
        let is_paused = self.pauses.is_paused(&name);
        let is_closed = self.is_closed;
        let id = self.add_unnamed(name.clone(), topic, signals, now);
        self.names.insert(name.clone(), id);
        if let Some(to) = self.moves.remove(&name) {
            self.move_queue(name, to, now);
        }
        self.update(id, |queue| {
            queue.set_paused(is_paused);
            queue.advance(if is_closed { Phase::Draining } else { Phase::Active });
        });
        id
    }

    /// The name under which a static topic's queue is assigned, paused or to be repositioned. It names an
    /// earlier broker if the queue has moved.
    pub(crate) fn known_name(&self, name: &MessageQueue) -> Option<&MessageQueue> {
        let mut known = self.names.keys().chain(&self.pauses.exceptions).chain(self.moves.keys());
        known.find(|known| known.has_number_of(name))
    }

    /// Lets a static topic's queue keep its position and its pause when it is next assigned as `name`.
    /// Returns false if it has to [wait](IfMoved::Wait).
    pub(crate) fn rename(&mut self, name: &MessageQueue, if_moved: IfMoved) -> bool {
        let Some(old) = self.known_name(name).filter(|old| *old != name).cloned() else { return true };
        if if_moved == IfMoved::Wait && self.find(&old).is_some() {
            return false;
        }
        let mut to = self.moves.remove(&old);
        if let Some(id) = self.find(&old) {
            // The queue continues at its first unfinished message.
            to = self.get(id).and_then(QueueState::position).map(Move::Seek);
            self.remove(id);
        }
        self.moves.extend(to.map(|to| (name.clone(), to)));
        if self.pauses.exceptions.remove(&old) {
            self.pauses.exceptions.insert(name.clone());
        }
        true
    }

    /// Adds a queue that cannot be looked up by name, and so is never paused or committed. Such a queue
    /// carries a message that an operator delivers directly to this consumer.
    ///
    /// The queue starts out active, and `close` does not advance it. The caller, `group::operators::direct`,
    /// removes it when it stops waiting for the result, at the latest when the consumer closes.
    pub(crate) fn add_unnamed(
        &mut self,
        name: MessageQueue,
        topic: usize,
        signals: QueueSignals,
        now: Instant,
    ) -> QueueId {
        self.next_number += 1;
        let id = QueueId { number: self.next_number, topic };
        let queue = QueueState::new(id, name, Arc::new(signals), now);
        self.queues.insert(
            id,
            Box::new(Slot {
                queue,
                counted: Size::default(),
                usage: Usage::default(),
                waiting_pull: None,
                is_listed: false,
                is_expired: false,
            }),
        );
        id
    }

    /// Removes a queue. Later outcomes of its messages are ignored. No leftovers are counted here, so a
    /// queue that is handed over is first released with [`advance`](Self::advance).
    pub(crate) fn remove(&mut self, id: QueueId) {
        self.update(id, |queue| queue.advance(Phase::Released));
        self.untrimmed.take_if(|untrimmed| *untrimmed == id);
        let Some(slot) = self.queues.remove(&id) else { return };
        // An unnamed queue may have the same name as an assigned one, which must stay.
        if self.find(&slot.queue.name) == Some(id) {
            self.names.remove(&slot.queue.name);
            if self.is_closed {
                self.removed.count(&slot.queue);
            }
        }
    }

    pub(crate) fn find(&self, name: &MessageQueue) -> Option<QueueId> {
        self.names.get(name).copied()
    }

    pub(crate) fn get(&self, id: QueueId) -> Option<&QueueState> {
        self.queues.get(&id).map(|slot| &slot.queue)
    }

    /// The assigned queues, sorted by name.
    pub(crate) fn queues(&self) -> impl Iterator<Item = &QueueState> {
        self.names.values().filter_map(|id| self.get(*id))
    }

    /// Applies `change` to a queue, then updates the totals and the ready list and collects the queue's
    /// signals. Returns `None` if the queue was removed.
    pub(crate) fn update<T>(&mut self, id: QueueId, change: impl FnOnce(&mut QueueState) -> T) -> Option<T> {
        let mut change = Some(change);
        let mut output = None;
        self.update_dyn(id, &mut |queue| output = change.take().map(|change| change(queue)));
        output
    }

    /// The non-generic part of [`update`](Self::update), so that it is compiled only once.
    fn update_dyn(&mut self, id: QueueId, change: &mut dyn FnMut(&mut QueueState)) {
        let Some(slot) = self.queues.get_mut(&id) else { return };
        let rules = &self.rules;
        let quota = self.quotas.equal;
        let was_in_progress = slot.queue.lifecycle.in_progress() > 0;
        change(&mut slot.queue);
        if rules.is_ordered && was_in_progress && slot.queue.lifecycle.in_progress() == 0 {
            // The last message in progress may have returned with a failed batch.
            slot.limit_failed_batch(quota, &mut self.untrimmed);
        }
        if let Some(bytes) = slot.queue.activity.message_bytes {
            // Quotas that have grown for ordered batches need bytes for the largest message seen, and any
            // update may have added a response. `quota` may now be too low. That only undercounts a queue
            // which cannot deliver, until its next update.
            self.quotas.fit_message(bytes);
        }
        let size = slot.queue.buffered();
        let is_ready = slot.is_ready(rules);
        let pulled_bytes = slot.queue.activity.pulled_bytes;
        let usage = Usage { buffered: size, has_backlog: slot.queue.has_backlog(), pulled_bytes };
        self.quotas.record(mem::replace(&mut slot.usage, usage), usage);
        // A queue can exceed its equal quota by borrowing, or through a response with large bodies. If
        // receivers cannot take its messages, the excess must not block pulls for other queues.
        let counted = if is_ready {
            size
        } else {
            Size { messages: size.messages.min(quota.messages), bytes: size.bytes.min(quota.bytes) }
        };
        self.size = self.size.add(counted).sub(mem::replace(&mut slot.counted, counted));
        if is_ready && !slot.is_listed {
            slot.is_listed = true;
            self.ready.waiting.push_back(id);
        }
        let queue = &mut slot.queue;
        self.may_have_draining |= queue.phase() == Phase::Draining;
        if let Some(offset) = slot.waiting_pull
            && rules.demand(queue, self.quotas.of(usage), offset).is_some()
        {
            slot.waiting_pull = None;
            queue.signal(Signal::Demand);
        }
        if !queue.due.is_empty() {
            self.signals.0.extend(queue.due.drain(..).map(|signal| (Arc::clone(&queue.signals), signal)));
        }
    }

    fn update_all(&mut self, change: impl Fn(&mut QueueState)) {
        for id in Vec::from_iter(self.names.values().copied()) {
            self.update(id, &change);
        }
    }

    pub(crate) fn take_signals(&mut self) -> DueSignals {
        mem::take(&mut self.signals)
    }

    /// Returns how many messages the queue may pull from `offset`. After `None`, the queue's puller is sent
    /// [`Signal::Demand`] once there is capacity.
    pub(crate) fn demand(&mut self, id: QueueId, offset: i64) -> Option<usize> {
        let Slot { queue, usage, waiting_pull, .. } = &mut **self.queues.get_mut(&id)?;
        let demand = self.rules.demand(queue, self.quotas.of(*usage), offset);
        *waiting_pull = if demand.is_none() { Some(offset) } else { None };
        demand
    }

    /// Why a queue can neither be pulled nor deliver a buffered message. `None` if it is being pulled, is
    /// paused, or is waiting for receivers.
    pub(crate) fn stall(&self, id: QueueId) -> Option<Stall> {
        let slot = self.queues.get(&id)?;
        let queue = &slot.queue;
        if queue.is_paused() || queue.has_ready() {
            // The application decides when this queue continues.
            return None;
        }
        // A puller that is not waiting for capacity is not stalled.
        Some(match self.rules.room_in_span(queue, slot.waiting_pull?) {
            None => Stall::Span,
            Some(_) => Stall::Quota,
        })
    }

    /// Whether a queue has capacity for pipelined pulls that total `requested` and reach the offset `end`.
    pub(crate) fn has_room_to_pipeline(&self, id: QueueId, end: i64, requested: Size) -> bool {
        let Some(Slot { queue, usage, .. }) = self.queues.get(&id).map(Box::as_ref) else { return false };
        let BufferRules { max_span, has_strict_quotas, prefetch, .. } = self.rules;
        let buffered = usage.buffered;
        let quota = self.quotas.of(*usage);
        let Size { messages, bytes } = buffered.add(requested);
        if queue.is_paused() || queue.is_trimmed() {
            return false;
        }
        if let Some(max_span) = max_span {
            // Without an offset, the span cannot be measured.
            let Some(first) = queue.offset() else { return false };
            if end.saturating_sub(first) > i64::from(max_span) {
                return false;
            }
        }
        if buffered.messages > quota.messages.max(requested.messages) {
            // The application is not keeping up, so more pulls would not raise the throughput. The quota
            // alone would not show that: it can be smaller than a single response.
            return false;
        }
        if !has_strict_quotas {
            return true;
        }
        match prefetch {
            Prefetch::Fixed => bytes <= quota.bytes && messages <= quota.messages,
            // The application has set no message limit, so only the byte quota is strict.
            Prefetch::Adaptive => bytes <= quota.bytes,
        }
    }

    /// Takes the first ready entry of the queue whose turn it is. Returns `None` if no queue has one, or if
    /// `accepts` rejects that entry. A receiver that is filling a batch rejects an error in this way, since
    /// it can only return messages.
    ///
    /// Each pass of the loop removes the queue at the front of the ready list. It either serves that queue,
    /// or finds that it is no longer ready and goes on to the next.
    pub(crate) fn next(
        &mut self,
        now: Instant,
        accepts: impl Fn(&EntryContent) -> bool,
    ) -> Option<(Ticket, EntryContent)> {
        loop {
            let id = *self.ready.waiting.front()?;
            // The list is cleaned up lazily: a listed queue may have been removed, or may no longer be ready.
            let mut is_ready = false;
            if let Some(slot) = self.queues.get_mut(&id) {
                if self.rules.needs_leases && !slot.queue.has_lease(now) {
                    // Another member may own the queue by now, so it must not deliver. The flag also keeps
                    // `update`, which has no clock, from listing it again. `counted` is corrected by the next
                    // `update`, at the latest when the assignment task sees the expiry and marks it as lost.
                    slot.is_expired = true;
                }
                is_ready = slot.is_ready(&self.rules);
                // A ready queue has a first entry, so the `?` never returns early.
                if is_ready && !accepts(&slot.queue.backlog.peek()?.content) {
                    // The queue keeps its place, so the next receiver gets this entry. Going on to other
                    // queues could postpone the error for as long as they have messages.
                    return None;
                }
                slot.is_listed = false;
            }
            self.ready.waiting.pop_front();
            if is_ready {
                // `update` appends the queue to the list again if it has another ready message.
                let (begun, is_alone) =
                    self.update(id, |queue| (queue.begin(None, now), queue.lifecycle.in_progress() == 1))?;
                // Queues take turns, one message each. But while messages are taken only microseconds apart,
                // `served` moves the queue from the back of the list to the front again, because its messages
                // are adjacent in memory. The closure allows that if `update` has just appended this queue,
                // and if no earlier message of it is in progress. Otherwise handlers take their time, and
                // the queue would occupy all of them while the others wait.
                self.ready.served(now, |last| is_alone && *last == id);
                return begun;
            }
        }
    }

    /// Makes [`next`](Self::next) serve a draining queue first. Returns false if no draining queue is ready.
    pub(crate) fn prefer_draining(&mut self) -> bool {
        let is_draining = |id: &QueueId| {
            self.queues
                .get(id)
                .is_some_and(|slot| slot.queue.phase() == Phase::Draining && slot.is_ready(&self.rules))
        };
        if !self.may_have_draining {
            // Avoids scanning the list for every message.
            return false;
        }
        let Some(index) = self.ready.waiting.iter().position(is_draining) else {
            self.may_have_draining = false;
            return false;
        };
        self.ready.waiting.rotate_left(index);
        true
    }

    /// Takes the next entry for an ordered batch that starts with `first` and has locked `keys`.
    pub(crate) fn next_in_batch(
        &mut self,
        first: Ticket,
        keys: &mut BatchKeys,
        now: Instant,
    ) -> Option<(Ticket, EntryContent)> {
        self.update(first.queue, |queue| {
            if !queue.is_current(first) {
                // The queue was repositioned, paused or given up while the batch was filling.
                return None;
            }
            queue.begin(Some(keys), now)
        })?
    }

    /// Whether a batch from queue `id` would wait for messages that have not been produced yet, while another
    /// queue could fill a batch of `max` messages.
    pub(crate) fn delays_backlog(&self, id: QueueId, max: usize) -> bool {
        let has_backlog = |slot: &Slot| {
            slot.is_ready(&self.rules)
                && (slot.queue.buffered().messages >= max || slot.queue.caught_up_since().is_none())
        };
        let Some(queue) = self.get(id) else { return false };
        if queue.caught_up_since().is_none() {
            // The broker has more messages for this batch, so the wait will be short.
            return false;
        }
        let mut others = self.ready.waiting.iter().filter(|other| **other != id);
        others.any(|other| self.queues.get(other).is_some_and(|slot| has_backlog(slot)))
    }

    /// Whether a queue's messages may be processed. If `now` is given, the lease must be valid at that time.
    /// A consumer that needs no leases passes `None`, which saves it from reading the clock.
    pub(crate) fn may_process(&self, id: QueueId, now: Option<Instant>) -> bool {
        let Some(queue) = self.get(id) else { return false };
        if queue.phase() >= Phase::Released {
            return false;
        }
        now.is_none_or(|now| queue.has_lease(now))
    }

    /// Divides the buffer's capacity into equal quotas for `queues` queues.
    pub(crate) fn divide_among(&mut self, queues: usize) {
        self.quotas.divide_among(queues);
        // The empty update recounts each queue against its new quota, and signals pullers that can continue.
        self.update_all(|_| ());
    }

    /// Whether the buffer has yet to grow for ordered batches of this size.
    pub(crate) fn should_grow_for(&self, batch_size: usize) -> bool {
        !self.quotas.has_grown_for(batch_size)
    }

    /// Lets each queue buffer two ordered batches of this size, within the limits that the application has
    /// set.
    pub(crate) fn grow_for(&mut self, batch_size: usize) {
        self.quotas.grow_for(batch_size);
        self.update_all(|_| ());
    }

    /// Repositions a queue now, or when it is assigned.
    pub(crate) fn move_queue(&mut self, name: MessageQueue, to: Move, now: Instant) {
        let Some(id) = self.find(&name) else {
            self.moves.insert(name, to);
            return;
        };
        self.update(id, |queue| match to {
            Move::Seek(position) => queue.choose(position),
            Move::Reset(offset) => _ = queue.reset(queue.cursor.epoch(), offset, now),
        });
    }

    /// The queues whose seek or reset waits for their assignment.
    pub(crate) fn unassigned_moves(&self) -> Vec<MessageQueue> {
        self.moves.keys().cloned().collect()
    }

    /// Discards the pending seek or reset for a queue that will not be assigned.
    pub(crate) fn cancel_move(&mut self, name: &MessageQueue) {
        self.moves.remove(name);
    }

    pub(crate) fn set_paused(&mut self, name: MessageQueue, is_paused: bool) {
        if let Some(id) = self.find(&name) {
            self.update(id, |queue| queue.set_paused(is_paused));
        }
        self.pauses.set(name, is_paused);
    }

    /// Whether the application has paused all queues, and none of them is resumed at present.
    pub(crate) fn is_all_paused(&self) -> bool {
        self.pauses.is_paused_by_default && self.pauses.exceptions.is_empty()
    }

    pub(crate) fn set_all_paused(&mut self, is_paused: bool) {
        self.pauses = Pauses { is_paused_by_default: is_paused, exceptions: BTreeSet::new() };
        self.update_all(|queue| queue.set_paused(is_paused));
    }

    /// Advances all queues to `phase`. Queues that are assigned later start out draining.
    pub(crate) fn close(&mut self, phase: Phase) {
        self.is_closed = true;
        for id in Vec::from_iter(self.names.values().copied()) {
            self.advance(id, phase);
        }
    }

    /// Advances a queue to `phase`. If this releases the queue, returns the messages left behind.
    pub(crate) fn advance(&mut self, id: QueueId, phase: Phase) -> Option<Leftovers> {
        let leftovers = self.update(id, |queue| {
            let is_release = queue.phase() < Phase::Released && phase >= Phase::Released;
            let leftovers = is_release.then(|| queue.leftovers());
            queue.advance(phase);
            leftovers
        })??;
        if self.is_closed {
            self.leftovers = self.leftovers.add(leftovers);
        }
        Some(leftovers)
    }

    /// Cancels the hand-over of a queue that is still draining, unless the buffer is closed.
    pub(crate) fn reactivate(&mut self, id: QueueId) {
        if !self.is_closed {
            self.update(id, QueueState::reactivate);
        }
    }

    /// The messages left behind since the close, plus those that would be left if the consumer stopped now.
    pub(crate) fn leftovers(&self) -> Leftovers {
        let kept = self.queues().filter(|queue| queue.phase() < Phase::Released);
        kept.map(QueueState::leftovers).fold(self.leftovers, Leftovers::add)
    }

    /// The commit state of all current queues, and of queues removed since the close.
    pub(crate) fn commit_counts(&self) -> CommitCounts {
        let mut counts = self.removed;
        self.queues().for_each(|queue| counts.count(queue));
        counts
    }
}

impl Buffered for Buffer {
    fn size(&self) -> Size {
        self.size
    }

    fn min_capacity(&self) -> Size {
        self.quotas.min_capacity()
    }

    fn backlog_capacity(&self, speculative: usize) -> usize {
        self.quotas.backlog_capacity(speculative)
    }

    fn has_ready(&self) -> bool {
        !self.ready.waiting.is_empty()
    }

    fn is_open(&self) -> bool {
        !self.is_closed
    }
}

impl BufferRules {
    /// How many messages from `offset` on fit into both the span and the queue's `quota`. `None` if too few
    /// fit to justify a request.
    fn demand(&self, queue: &QueueState, quota: Size, offset: i64) -> Option<usize> {
        let Size { messages, bytes } = queue.buffered();
        if queue.is_paused() || queue.is_trimmed() || bytes >= quota.bytes {
            return None;
        }
        let in_quota = room(quota.messages, messages)?;
        let in_span = self.room_in_span(queue, offset)?;
        let allowed = match (self.has_strict_quotas, self.prefetch) {
            // Messages leave the buffer quickly, so a full response may exceed the quota.
            (false, _) => MAX_BATCH,
            (true, Prefetch::Fixed) => in_quota,
            // The application has set no message limit, so only the byte quota is strict. Responses then stay
            // full-sized even with many queues.
            (true, Prefetch::Adaptive) => match queue.activity.message_bytes {
                Some(message_bytes) => in_quota.max((quota.bytes - bytes) / message_bytes),
                // No message has shown yet how many would fit into the bytes.
                None => in_quota,
            },
        };
        Some(in_span.min(MAX_BATCH).min(allowed))
    }

    /// How many offsets from `offset` on fit into the span. `None` if too few fit to justify a request.
    fn room_in_span(&self, queue: &QueueState, offset: i64) -> Option<usize> {
        let Some(max_span) = self.max_span else { return Some(usize::MAX) };
        let span = queue.offset().map_or(0, |first| offset.saturating_sub(first).max(0));
        room(max_span as usize, usize::try_from(span).unwrap_or(usize::MAX))
    }
}

/// The unused part of `limit`, if it justifies a request: at least half of `limit`, or a full response.
fn room(limit: usize, used: usize) -> Option<usize> {
    let free = limit.saturating_sub(used);
    if free >= limit.div_ceil(2).min(MAX_BATCH) { Some(free) } else { None }
}

impl Slot {
    /// Trims a failed ordered batch to the queue's `quota`. Otherwise an outage of the handlers would keep a
    /// whole batch of every queue in memory.
    ///
    /// One queue at a time stays `untrimmed`. A failed batch is bisected: the handler is called with ever
    /// smaller halves, to tell bad messages from an outage (`delivery::handler::narrowing`). If bad messages
    /// fill the quota, only the rest of the batch can supply a good one.
    fn limit_failed_batch(&mut self, quota: Size, untrimmed: &mut Option<QueueId>) {
        untrimmed.take_if(|id| *id == self.queue.id);
        let Some(excess) = self.queue.failed_excess(quota.bytes) else { return };
        match untrimmed {
            Some(_) => self.queue.trim(excess),
            None => *untrimmed = Some(self.queue.id),
        }
    }

    /// Whether a receiver may take an entry from this queue.
    fn is_ready(&self, rules: &BufferRules) -> bool {
        let phase = self.queue.phase();
        let may_begin = phase == Phase::Active || (phase == Phase::Draining && rules.fills_gaps);
        may_begin && !self.is_expired && self.queue.has_ready()
    }
}

impl CommitCounts {
    fn count(&mut self, queue: &QueueState) {
        match queue.is_committed() {
            Some(true) => self.committed += 1,
            Some(false) => self.uncommitted += 1,
            None => self.unpositioned += 1,
        }
    }
}

#[cfg(test)]
mod tests;
