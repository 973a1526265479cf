//! How a consumer that pulls learns that an operator has reset the offset of a queue.
//!
//! | evidence | brokers | what follows |
//! |---|---|---|
//! | The broker sends the new offsets to each member. | before 5.2 | The queue moves: [`follow_pushed`]. |
//! | The response to a pull names the new offset. Only one pull is told. | since 5.2 | The queue moves, also if that pull was abandoned: [`pull`]. |
//! | The broker ignores a commit, because no pull has been told yet. | since 5.2 | The consumer pulls at once: [`ask`]. |
//! | The stored offset is none that this consumer may have stored. | all | The consumer pulls at once. If that pull is not told, a watched queue moves to the stored offset: [`check`]. |
//!
//! The stored offset is read for two kinds of queue. An *idle* queue makes no pulls, because it is full or paused. A *watched* queue may have
//! a pull at the broker whose response nobody reads: one of its previous owner, or of a connection that has ended. That pull uses a reset up.
//!
//! A stored offset repeats no message if it can be an ordinary commit. A reset to such an offset is missed if it is used up, and gets a warning.
//!
//! - The consumer may have stored it. A broker returns to such offsets after a restart or an election, or when a commit arrives late.
//! - Another owner of the queue may have stored it, because it is not before the last commits that preceded the watch. Java's members
//!   commit after their successor has begun. If that owner is ahead, the queue follows it.
//! - The group has looked new a moment ago. Each consumer that finds it so stores its own start for all queues.
//!
//! A member whose application has chosen the position follows no stored offset, since the broker may still have one from before that choice.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Certainty, LateAnswer, Peer, RequestDeadline};
use tokio::time::Instant;

use super::{
    buffer::{Buffer, Epoch, Move, Phase, QueueId, QueueState},
    fetcher::{Fetcher, Queue},
};
use crate::{
    cluster::retry::call_options,
    consumer::{
        filter::MessageFilter,
        position::{QueuePosition, log_move},
        window::Window,
    },
    error::operation::OperationError,
    message::queue::MessageQueue,
    protocol::{
        consume::pull::{PullRequest, PullResponse, PullStatus},
        operation::{self, Operation},
    },
    runtime::futures::{BoxFuture, boxed, join_all},
};

/// Follows a reset that a broker has sent to the consumers. A queue that the consumer does not have yet begins there.
///
/// The operator's tool also stores the offset, so the queue may have followed since the request has `arrived`.
pub(crate) fn follow_pushed(fetcher: &Fetcher, name: MessageQueue, next_offset: i64, arrived: Instant) {
    let moved_from = fetcher.update(|buffer| {
        let queue = buffer.find(&name).and_then(|id| buffer.get(id));
        let last_reset = queue.and_then(|queue| queue.last_reset);
        if last_reset.is_some_and(|last| last.offset == next_offset && last.at > arrived) {
            return None;
        }
        let offset = queue.and_then(QueueState::offset);
        buffer.move_queue(name.clone(), Move::Reset(next_offset), Instant::now());
        Some(offset)
    });
    if let Some(offset) = moved_from {
        log_move(&name, offset, next_offset, "reset");
    }
}

/// Sends `request` to the master at `peer`, and follows a reset that the response names. That also happens if this future is dropped or
/// has timed out. `asked` is the epoch in which the queue has decided to pull.
pub(super) async fn pull(
    queue: &Queue,
    asked: Epoch,
    peer: &Peer,
    request: PullRequest<'_>,
    options: CallOptions,
) -> Result<(PullStatus, PullResponse), OperationError> {
    let Fetcher { client, window, .. } = &*queue.fetcher;
    let on_late = |late| client.tasks.spawn(follow_late(late, Arc::downgrade(window), queue.id, asked));
    let request = request.request(Bytes::new());
    let completed = operation::call_keeping_late(&client.bulk, peer, request, options, on_late).await?;
    let (status, response) = PullRequest::outcome(&completed.response)?;
    if status == PullStatus::OffsetReset {
        follow_told(window, queue.id, asked, response.next_offset);
    }
    Ok((status, response))
}

async fn follow_late(late: LateAnswer, window: Weak<Window<Buffer>>, id: QueueId, asked: Epoch) {
    if let Some(response) = late.wait().await
        && let Ok((PullStatus::OffsetReset, reset)) = PullRequest::outcome(&response)
        && let Some(window) = window.upgrade()
    {
        follow_told(&window, id, asked, reset.next_offset);
    }
}

fn follow_told(window: &Window<Buffer>, id: QueueId, asked: Epoch, next_offset: i64) {
    let reset = |queue: &mut QueueState| {
        let offset = queue.offset();
        queue.reset(asked, next_offset, Instant::now()).then(|| (queue.name.clone(), offset))
    };
    if let Some((name, offset)) = window.apply(|buffer| buffer.update(id, reset)).flatten() {
        log_move(&name, offset, next_offset, "reset");
    }
}

/// Makes a pull that the broker does not hold. If that pull is told of a reset, the queue follows.
pub(super) async fn ask(queue: &Queue) {
    if let Some((epoch, Some(offset))) = queue.read(|state| (state.epoch(), state.next_offset()))
        && let Some(master) = queue.master()
    {
        let request = queue.pull_request(offset, &MessageFilter::All);
        // The regular pulls report a broker that fails.
        drop(pull(queue, epoch, &master, request, call_options(RequestDeadline::after(TIMEOUT))).await);
    }
}

/// Whether the stored offset of `queue` has to be read every [`CHECK_INTERVAL`].
pub(super) fn needs_regular_check(queue: &QueueState, now: Instant) -> bool {
    let is_idle = queue.activity.idle_since.is_some_and(|since| now - since >= MIN_IDLE);
    queue.phase() == Phase::Active
        && queue.offset().is_some()
        && (is_idle || needs_check_before_commit(queue))
}

/// Whether a commit could replace a stored offset that `queue` has to follow.
pub(super) const fn needs_check_before_commit(queue: &QueueState) -> bool {
    queue.stored.is_watched() || queue.stored.is_provisional || queue.stored.is_unread
}

/// Reads the offsets that the masters have stored for `queues`, which belong to one consumer, and follows those that are not its own.
///
/// The caller holds the commit locks of their brokers, so no commit is in flight.
pub(super) fn check(mut queues: Vec<Queue>) -> BoxFuture<'static, ()> {
    boxed(async move {
        let Some(store) = queues.first().map(|queue| Arc::clone(&queue.fetcher.store)) else { return };
        queues.retain(|queue| store.file.is_none() && !store.lacks_master(&queue.name));
        let epochs = Vec::from_iter(queues.iter().map(|queue| queue.read(QueueState::seek_epoch)));
        let at = Instant::now();
        let offsets = store.read_briefly(queues.iter().map(|queue| queue.name.clone()).collect()).await;
        let readings = queues.iter().zip(epochs).zip(offsets).filter_map(|((queue, epoch), offset)| {
            let is_sent = !offset.as_ref().is_err_and(|error| error.certainty() == Certainty::NotSent);
            // Without a master, the response may have come from a replica.
            if !is_sent || store.lacks_master(&queue.name) {
                return None;
            }
            // Also after a failure: a broker that refuses reads, or is too slow for them, must still get the commits.
            queue.update(|state| state.stored.is_unread = false);
            Some(Reading { queue, offset: offset.ok()?, at, epoch: epoch? })
        });
        join_all(readings.map(Reading::compare)).await;
    })
}

/// What the master had stored for a queue.
struct Reading<'a> {
    queue: &'a Queue,
    offset: Option<i64>,
    /// When the read began.
    at: Instant,
    /// The last seek at that time. A later seek makes the reading outdated.
    epoch: Epoch,
}

/// What a reading shows.
enum Finding {
    /// The queue has moved from one offset to the other.
    Moved { from: i64, to: i64, cause: &'static str },
    /// The broker has an offset of this consumer from before the last one that it has confirmed.
    EarlierCommit { confirmed: i64 },
    /// The broker has an offset that the queue has passed, and that another owner may have committed.
    OtherCommit,
}

impl Reading<'_> {
    async fn compare(self) {
        let Queue { fetcher, name, .. } = self.queue;
        let is_copy = self.offset.is_some_and(|offset| fetcher.store.has_copied(name, offset));
        let is_foreign =
            |state: &QueueState| !is_copy && self.offset.is_some_and(|offset| !state.stored.is_own(offset));
        if self.queue.read(|state| is_foreign(state) && state.phase() == Phase::Active) == Some(true) {
            ask(self.queue).await;
        }
        match self.queue.update(|state| self.apply(state, is_foreign(state))).flatten() {
            Some(Finding::Moved { from, to, cause }) => log_move(name, Some(from), to, cause),
            Some(Finding::EarlierCommit { confirmed }) => self.warn_of_earlier_commit(confirmed),
            Some(Finding::OtherCommit) => self.warn_of_other_commit(),
            None => {}
        }
    }

    fn warn_of_earlier_commit(&self, confirmed: i64) {
        let Queue { fetcher, name, .. } = self.queue;
        if fetcher.client.log.is_due(&format!("earlier commit {} {}", fetcher.group, name.broker())) {
            tracing::warn!(
                group = %fetcher.group,
                queue = %name,
                offset = self.offset,
                confirmed,
                "the broker has gone back to an earlier commit: the consumer goes on, so repeat a reset to this offset"
            );
        }
    }

    fn warn_of_other_commit(&self) {
        let Queue { fetcher, name, .. } = self.queue;
        if fetcher.client.log.is_due(&format!("other commit {} {}", fetcher.group, name.broker())) {
            tracing::warn!(
                group = %fetcher.group,
                queue = %name,
                offset = self.offset,
                "another consumer may have committed an earlier offset: this one goes on, so repeat a reset to that offset"
            );
        }
    }

    fn apply(&self, state: &mut QueueState, is_foreign: bool) -> Option<Finding> {
        let is_watched = state.stored.is_watched();
        let may_be_commit = self.offset.is_some_and(|stored| state.stored.may_be_of_other_owner(stored))
            || state.stored.may_be_other_start(self.at);
        let is_first_at_master = std::mem::take(&mut state.stored.is_provisional);
        state.stored.looked(self.at);
        let (stored, offset) =
            self.offset.zip(state.offset()).filter(|_| state.seek_epoch() == self.epoch)?;
        if !is_foreign {
            let confirmed =
                state.stored.last_known().filter(|confirmed| stored < *confirmed && is_watched)?;
            return Some(Finding::EarlierCommit { confirmed });
        }
        if is_first_at_master {
            state.stored.read(stored);
            return (stored > offset).then(|| {
                if state.has_passed(stored) {
                    return Finding::OtherCommit;
                }
                state.seek(QueuePosition::Offset(stored));
                Finding::Moved { from: offset, to: stored, cause: "master" }
            });
        }
        // A later offset skips messages. It may be that of another consumer of the queue, or of a tool that has made the last reset.
        let shares_queues = self.queue.fetcher.settings.shares_queues();
        let may_skip = !shares_queues && state.last_reset.is_none() && !state.is_chosen;
        if !is_watched || stored == offset || (stored > offset && !may_skip) {
            return None;
        }
        if (may_be_commit && state.has_passed(stored)) || (state.is_chosen && !shares_queues) {
            // The next commit replaces the offset.
            state.stored.read(stored);
            return Some(Finding::OtherCommit);
        }
        state.reset(state.epoch(), stored, Instant::now());
        state.stored.read(stored);
        if shares_queues {
            // Two consumers must not set each other back again and again.
            state.stored.end_watch();
        }
        Some(Finding::Moved {
            from: offset,
            to: stored,
            cause: if may_be_commit { "stored" } else { "reset" },
        })
    }
}

/// How often the stored offset of an idle or watched queue is read.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// After this time without a pull, a queue counts as idle.
const MIN_IDLE: Duration = Duration::from_secs(1);
/// The time limit of a pull that asks for a reset.
const TIMEOUT: Duration = Duration::from_secs(3);
