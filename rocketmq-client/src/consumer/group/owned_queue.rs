//! A queue from the moment that a member takes it until it releases it, and the turns that such queues take.

use std::{
    mem,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::Peer;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    backlog::{Backlog, Waiting},
    lease::Lease,
    rotation::Rotation,
    statistics::QueueActivity,
    topic::GroupTopic,
};
use crate::{
    consumer::{
        fetch::queue::{AssignedQueue, PullSeries},
        long_poll::MAX_BATCH,
        window::WindowLimits,
    },
    message::{queue::MessageQueue, received::BufferedMessage},
};

/// The queues with a message that may begin. They take turns, so that one that was just taken does not wait for the buffers of the others.
#[derive(Default)]
pub(super) struct Turns {
    ready: Mutex<Rotation<Arc<OwnedQueue>>>,
    /// The number of queues that share the buffer. It synchronises nothing.
    pub(super) queues: AtomicUsize,
}

/// Wakes the task that keeps the queues of a broker.
#[derive(Debug, Default)]
pub(super) struct KeeperSignal {
    pub(super) woken: Notify,
    pub(super) wants_commit: AtomicBool,
}

/// A message counts as handed out in `progress` from its arrival on. So the offset to commit is that of the first unfinished message, in
/// whatever order they run.
pub(super) struct OwnedQueue {
    pub(super) progress: Arc<AssignedQueue>,
    pub(super) topic: Arc<GroupTopic>,
    /// The address of its broker when it was taken.
    pub(super) peer: Peer,
    /// Stops its pulls and handlers.
    pub(super) released: CancellationToken,
    pub(super) activity: QueueActivity,
    /// Set if the queue only holds a message of an operator, who waits for its result.
    pub(super) operator: OnceLock<mpsc::UnboundedSender<Result<(), String>>>,
    turns: Arc<Turns>,
    keeper: Arc<KeeperSignal>,
    /// The locks of `progress`, the window and `turns` are taken under this one, and never the other way round.
    state: Mutex<OwnedState>,
    has_demand: Notify,
}

struct OwnedState {
    backlog: Backlog,
    /// The messages and bytes of the backlog that count in the window.
    counted: (usize, usize),
    /// The last seek, as far as the backlog has followed it.
    seek: PullSeries,
    phase: Phase,
    is_paused: bool,
    /// `None` if the queue is not shared with other members.
    lease: Option<Lease>,
    in_progress: u64,
    /// The offsets after the highest messages that have begun, and that have finished.
    begun_to: i64,
    finished_to: i64,
    has_turn: bool,
    /// The offset of a pull that waits for demand.
    next_pull: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Active,
    /// Only messages below those that have begun are left. Without them, the offset could not pass the finished ones.
    Draining,
    Released,
}

/// Identifies a message in progress.
#[derive(Debug)]
pub(super) struct Ticket {
    seek: PullSeries,
    offset: i64,
    key: Option<u64>,
}

impl Turns {
    /// Begins the next message.
    pub(super) fn next(&self, now: Instant) -> Option<(Arc<OwnedQueue>, Ticket, BufferedMessage)> {
        loop {
            let queue = self.ready().waiting.pop_front()?;
            if let Some((ticket, message, is_alone)) = queue.begin() {
                let mut ready = self.ready();
                ready.served(now, |last| is_alone && Arc::ptr_eq(last, &queue));
                if !ready.waiting.is_empty() {
                    drop(ready);
                    queue.topic.fetcher.window.wake_another(now);
                }
                return Some((queue, ticket, message));
            }
        }
    }

    fn ready(&self) -> MutexGuard<'_, Rotation<Arc<OwnedQueue>>> {
        // No code that can panic runs under the lock.
        self.ready.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OwnedQueue {
    pub(super) fn new(
        queue: MessageQueue,
        topic: Arc<GroupTopic>,
        peer: Peer,
        turns: Arc<Turns>,
        keeper: Arc<KeeperSignal>,
    ) -> Arc<Self> {
        let progress = Arc::new(AssignedQueue::new(queue));
        let state = Mutex::new(OwnedState {
            backlog: Backlog::default(),
            counted: (0, 0),
            seek: progress.position().0,
            phase: Phase::Active,
            is_paused: false,
            lease: None,
            in_progress: 0,
            begun_to: i64::MIN,
            finished_to: i64::MIN,
            has_turn: false,
            next_pull: None,
        });
        Arc::new(Self {
            progress,
            topic,
            peer,
            released: CancellationToken::new(),
            activity: QueueActivity::new(),
            operator: OnceLock::new(),
            turns,
            keeper,
            state,
            has_demand: Notify::new(),
        })
    }

    pub(super) fn name(&self) -> &MessageQueue {
        &self.progress.queue
    }

    /// Waits until messages from `offset` on fit into the span and the queue's share of the buffer. Returns how many.
    pub(super) async fn demand(self: &Arc<Self>, offset: i64) -> usize {
        loop {
            let demand = self.update(|state| {
                let demand = self.current_demand(state, offset);
                state.next_pull = demand.is_none().then_some(offset);
                demand
            });
            match demand {
                Some(messages) => return messages,
                None => self.has_demand.notified().await,
            }
        }
    }

    fn current_demand(&self, state: &OwnedState, offset: i64) -> Option<usize> {
        let (share, settings) = (self.share(), &self.topic.settings);
        // A request is worth making for half of what it may ask for.
        let room = |limit: usize, used: usize| {
            Some(limit.saturating_sub(used)).filter(|room| *room >= limit.div_ceil(2).min(MAX_BATCH))
        };
        let (messages, bytes) = state.backlog.size();
        let in_share = room(share.messages, messages).filter(|_| bytes < share.bytes)?;
        let span = self.progress.position().1.map_or(0, |first| offset.saturating_sub(first).max(0));
        let in_span = room(settings.max_span as usize, usize::try_from(span).unwrap_or(usize::MAX))?;
        // Messages behind one that fails can stay for long, and must leave room for the other queues.
        Some(in_span.min(MAX_BATCH).min(if settings.retries_in_place() { in_share } else { MAX_BATCH }))
    }

    /// The queue's part of the buffer.
    fn share(&self) -> WindowLimits {
        let (limits, queues) = (self.topic.fetcher.settings.limits, self.turns.queues.load(Relaxed).max(1));
        WindowLimits { messages: (limits.messages / queues).max(1), bytes: (limits.bytes / queues).max(1) }
    }

    /// Follows a change of [`Turns::queues`].
    pub(super) fn share_changed(self: &Arc<Self>) {
        self.update(|_| ());
    }

    /// A backlog exceeds its share after a response with large bodies, or when the share shrinks. If no receiver can take from it, the excess
    /// must not keep the other queues from being read.
    fn counted_size(&self, state: &OwnedState) -> (usize, usize) {
        let (messages, bytes) = state.backlog.size();
        if state.backlog.has_ready() && !state.is_paused {
            return (messages, bytes);
        }
        let share = self.share();
        (messages.min(share.messages), bytes.min(share.bytes))
    }

    /// Adds the messages of a pull by their offsets. Those that cannot be read are `None`, and were reported.
    pub(super) fn push(self: &Arc<Self>, series: PullSeries, messages: Vec<(i64, Option<Waiting>)>) {
        let now = Instant::now();
        self.update(|state| {
            for (offset, waiting) in
                messages.into_iter().filter(|(offset, _)| self.progress.hand_out(series, *offset, now))
            {
                match waiting {
                    Some(waiting) => state.backlog.push(waiting),
                    None => self.progress.ack(series, offset),
                }
            }
        });
    }

    /// Also returns whether the message is the only one in progress.
    fn begin(self: &Arc<Self>) -> Option<(Ticket, BufferedMessage, bool)> {
        self.update(|state| {
            state.has_turn = false;
            let waiting = (!state.is_paused && self.is_own(state)).then(|| state.backlog.pop())??;
            state.in_progress += 1;
            state.begun_to = state.begun_to.max(waiting.offset().saturating_add(1));
            let ticket = Ticket { seek: state.seek, offset: waiting.offset(), key: waiting.key };
            Some((ticket, waiting.message, state.in_progress == 1))
        })
    }

    /// Lets the offset pass a message. Returns false if the queue was released before.
    pub(super) fn finish(self: &Arc<Self>, ticket: Ticket) -> bool {
        self.update(|state| {
            self.progress.ack(ticket.seek, ticket.offset);
            state.in_progress -= 1;
            state.backlog.free(ticket.key);
            if ticket.seek == state.seek {
                state.finished_to = state.finished_to.max(ticket.offset.saturating_add(1));
            }
            state.phase != Phase::Released
        })
    }

    /// Delivers a message again after `delay`, before all others of its key.
    pub(super) fn repeat(
        self: &Arc<Self>,
        Ticket { seek, offset, key }: Ticket,
        message: BufferedMessage,
        delay: Duration,
    ) {
        let is_kept = self.update(|state| {
            state.in_progress -= 1;
            let is_kept = seek == state.seek && state.phase != Phase::Released;
            if is_kept {
                state.backlog.delay(Waiting { message, key })
            } else {
                state.backlog.free(key)
            }
            is_kept
        });
        if is_kept && delay.is_zero() {
            self.update(|state| state.backlog.end_delay(offset));
        } else if is_kept {
            let queue = Arc::clone(self);
            self.topic.fetcher.client.tasks.spawn(async move {
                queue.released.run_until_cancelled(sleep(delay)).await;
                queue.update(|state| state.backlog.end_delay(offset));
            });
        }
    }

    pub(super) fn set_paused(self: &Arc<Self>, is_paused: bool) {
        self.update(|state| match (mem::replace(&mut state.is_paused, is_paused), is_paused, state.phase) {
            (false, true, Phase::Active) => self.stop_pulls(state),
            (true, false, Phase::Active) => self.progress.resume(),
            _ => {}
        });
    }

    pub(super) fn drain(self: &Arc<Self>) {
        self.update(|state| {
            if state.phase == Phase::Active {
                state.phase = Phase::Draining;
                self.stop_pulls(state);
            }
        });
    }

    /// Also frees the room of the messages after those that have begun.
    fn stop_pulls(&self, state: &mut OwnedState) {
        self.progress.pause_before(state.backlog.truncate(state.begun_to).map(|first| (state.seek, first)));
    }

    /// Releases a draining queue if the next owner would repeat no message, or waiting does not help.
    pub(super) fn release_if_drained(self: &Arc<Self>) {
        self.release_if(|state| state.in_progress == 0 && (state.is_paused || !self.has_gap(state)));
    }

    pub(super) fn release(self: &Arc<Self>) {
        self.release_if(|_| true);
    }

    fn release_if(self: &Arc<Self>, is_due: impl FnOnce(&OwnedState) -> bool) {
        let is_released = self.update(|state| {
            let is_due = state.phase != Phase::Released && is_due(state);
            if is_due {
                self.stop_pulls(state);
                state.phase = Phase::Released;
                state.backlog.truncate(i64::MIN);
            }
            is_due
        });
        if is_released {
            self.turns.ready().waiting.retain(|queue| !Arc::ptr_eq(queue, self));
            self.released.cancel();
        }
    }

    /// Whether the next owner would repeat finished messages, because the overtaken ones before them are paused.
    pub(super) fn has_paused_gap(&self) -> bool {
        let state = self.state();
        state.is_paused && self.has_gap(&state)
    }

    fn has_gap(&self, state: &OwnedState) -> bool {
        self.progress.position().1.is_some_and(|first| first < state.finished_to)
    }

    /// Whether a draining queue may still need a receiver.
    pub(super) fn needs_receiver(&self) -> bool {
        let state = self.state();
        !state.is_paused && state.backlog.size().0 > 0 && (state.in_progress > 0 || self.has_gap(&state))
    }

    /// Has no effect once the lease has ended: another member may have had the queue meanwhile.
    pub(super) fn renew(&self, lease: Lease) {
        let mut state = self.state();
        if state.lease.is_none_or(Lease::is_valid) {
            state.lease = Some(lease);
            self.activity.contact().renewed = Instant::now();
        }
    }

    pub(super) fn has_lease(&self) -> bool {
        self.state().lease.is_none_or(Lease::is_valid)
    }

    /// Whether a handler may start now.
    pub(super) fn may_process(&self) -> bool {
        self.is_own(&self.state())
    }

    fn is_own(&self, state: &OwnedState) -> bool {
        state.phase != Phase::Released
            && (!self.topic.settings.needs_locks() || state.lease.is_some_and(Lease::is_valid))
    }

    /// Whether the member is not giving it up.
    pub(super) fn is_active(&self) -> bool {
        self.state().phase == Phase::Active
    }

    pub(super) fn in_progress(&self) -> u64 {
        self.state().in_progress
    }

    /// The number of buffered messages, and their bytes.
    pub(super) fn buffered(&self) -> (usize, usize) {
        self.state().backlog.size()
    }

    pub(super) fn commit_soon(&self) {
        if !self.keeper.wants_commit.swap(true, Relaxed) {
            self.keeper.woken.notify_one();
        }
    }

    /// Follows a seek, applies `change`, and wakes those who wait for its result.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut OwnedState) -> T) -> T {
        let (mut state, window) = (self.state(), &self.topic.fetcher.window);
        let (was_running, (seek, _)) = (state.in_progress > 0, self.progress.position());
        if mem::replace(&mut state.seek, seek) != seek {
            state.backlog.truncate(i64::MIN);
            (state.begun_to, state.finished_to) = (i64::MIN, i64::MIN);
        }
        let had_turn = state.has_turn;
        let output = change(&mut state);
        let counted = self.counted_size(&state);
        if counted != state.counted {
            window.recount(mem::replace(&mut state.counted, counted), counted);
        }
        if !state.has_turn && !state.is_paused && state.backlog.has_ready() && self.is_own(&state) {
            state.has_turn = true;
            self.turns.ready().waiting.push_back(Arc::clone(self));
            // Otherwise a receiver has just used its turn, and wakes the next one.
            if !had_turn {
                window.wake();
            }
        }
        if state.next_pull.is_some_and(|offset| self.current_demand(&state, offset).is_some()) {
            state.next_pull = None;
            self.has_demand.notify_one();
        }
        if state.phase != Phase::Active && was_running && state.in_progress == 0 {
            self.keeper.woken.notify_one();
        }
        output
    }

    fn state(&self) -> MutexGuard<'_, OwnedState> {
        // No code of the application runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
