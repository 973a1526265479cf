//! Feeds an ordered queue's messages to the receivers, one response at a time.
//!
//! The queue's task (`source_task.rs`) owns an [`OrderedQueue`]. It *offers* the next message or batch by
//! putting it into the shared buffer, and waits for the outcome before offering more.
//!
//! A broker delivers nothing more from the queue until every message of its last response is acked or visible
//! again, and then continues at the first unacked message. The messages of one response therefore need not
//! wait for each other's ack confirmations: after a lost ack or a crash, they are redelivered in order.
//!
//! For the same reason, the next request may be sent together with the last acks, which saves a round trip.
//! The broker holds such an *early poll* until the acks unblock the queue. If it brings no messages, the task
//! waits for the confirmations before it polls again.
//!
//! The broker counts an attempt for each message that appears in two consecutive responses. The exception is
//! a request with the last response's *attempt id*: it is served immediately, replaces that response, and
//! counts no attempt (`ConsumerOrderInfoManager`).
//!
//! Offered messages are therefore renewed while the handlers are busy, rather than passed to other consumers.
//! Only if the handlers [seem to hang](OrderedQueue::is_hung) does the consumer return them and stop polling.
//!
//! # The life of a response
//!
//! A record is what the broker tracks and redelivers: one message, or several that were sent as a batch. To
//! renew a record is to extend the time for which it is invisible to other consumers.
//!
//! ```text
//!            take_in            offer             acked or dead-lettered
//! response ──────────▶ waiting ───────▶ offered ─────────────────────────▶ passed
//!                         │                │ failed, expired or not taken (`Stop`)
//!                         └────────────────┴─────────────────────────────▶ back at the broker
//! ```
//!
//! A record's `passage()` tells which of the two ends it reaches, as soon as this consumer knows. Its
//! `ended()` waits for the broker: until the ack is confirmed, or the record is visible again. The next offer
//! needs only the passage, while an ordinary poll waits until the records have ended.
//!
//! The task repeats these calls:
//!
//! 1. [`until_next_request`](OrderedQueue::until_next_request) offers the waiting messages in order. It then
//!    waits until the broker no longer blocks the queue, unless an early poll is due.
//! 2. The task polls, and [shortens](OrderedQueue::shorten) a response that would waste attempts.
//! 3. [`plan_early_poll`](OrderedQueue::plan_early_poll) and [`take_in`](OrderedQueue::take_in) accept the
//!    response.

use std::{collections::VecDeque, mem, sync::atomic::Ordering::Relaxed, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{
    buffer::{LeaseBuffer, Leased},
    lease::{LeasedRecord, Outcome, Passage},
    poller::{Poll, Poller, Popped},
    progress::SourceProgress,
    renewal::Renewal,
    settle::MIN_INVISIBLE_TIME,
};
use crate::{
    consumer::{
        error::ReceiveError,
        flow::window::{Credit, Prefetch},
        long_poll::{MAX_BATCH, MIN_PAUSE},
    },
    runtime::{futures::boxed, sync::Mutex, system::random_id},
};

/// The latest response for an ordered queue. Dropping it returns the waiting messages to the broker.
pub(super) struct OrderedQueue<'a> {
    poller: &'a Poller,
    progress: &'a Mutex<SourceProgress>,
    /// The response's records that may still block the queue at the broker, whether waiting, offered or
    /// passed. They are removed only after all have left `waiting` and `offered`.
    unsettled: Vec<LeasedRecord>,
    offered: Offered,
    /// The messages that have not been offered yet.
    waiting: VecDeque<Leased>,
    /// When the response arrived.
    arrived: Instant,
    /// How many messages the application is expected to take in [`PREFETCH_TIME`].
    pace: usize,
    early_poll: EarlyPoll,
    attempt_ids: AttemptIds,
}

/// The messages that were last put into the buffer together.
#[derive(Default)]
struct Offered {
    /// Their records that are still in the buffer or with a receiver. The other fields describe the whole
    /// offer, and stay as they are until the next one.
    records: Vec<LeasedRecord>,
    messages: usize,
    /// The queue offset of the first message.
    first_offset: Option<i64>,
    /// Whether the messages may lose an attempt to get away from hung handlers. Long jobs look the same, so a
    /// message loses at most one, and never its last.
    has_spare_attempt: bool,
}

impl Offered {
    fn is_pending(&self) -> bool {
        !self.records.is_empty()
    }

    fn contains(&self, leased: &Leased) -> bool {
        self.records.contains(&leased.lease.record)
    }

    /// Begins an offer with the first `wanted` messages of `waiting`, and returns them for the buffer.
    fn take_from(&mut self, waiting: &mut VecDeque<Leased>, wanted: usize) -> Vec<Leased> {
        let mut messages = Vec::with_capacity(wanted);
        while let Some(next) = waiting.front() {
            // The messages of one record stay together, because it is settled as a whole.
            if self.records.last() != Some(&next.lease.record) {
                if messages.len() >= wanted {
                    break;
                }
                self.records.push(next.lease.record.clone());
            }
            messages.extend(waiting.pop_front());
        }
        self.first_offset = messages.first().map(|first| first.message.header.queue_offset());
        self.messages = messages.len();
        messages
    }
}

/// Decides whether a request is an early poll.
///
/// An ack wakes the held request that expires first, so early polls would keep the queue from the group's
/// other consumers. Only an ordinary poll gives them their turn, so one is made every [`PREFETCH_TIME`]. That
/// limit also ensures that the messages are still invisible if a poll overtakes their acks.
///
/// For each response, [`plan`](Self::plan) may allow one early poll, a failed message
/// [cancels](Self::cancel) it, and [`begin_request`](Self::begin_request) uses it up.
#[derive(Default)]
struct EarlyPoll {
    /// The queue offset after the last response's messages.
    next_offset: Option<i64>,
    /// Until then, no other consumer is assumed to wait for the queue.
    alone_until: Option<Instant>,
    /// The next request is an early poll if all messages of the response have succeeded before this time.
    allowed_until: Option<Instant>,
    current: PollKind,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum PollKind {
    /// Sent after the confirmations of the last response's acks.
    #[default]
    Ordinary,
    /// Sent without waiting for them.
    Early,
}

impl EarlyPoll {
    fn plan(&mut self, popped: &Popped) {
        let offset = |leased: &Leased| leased.message.header.queue_offset();
        let (Some(first), Some(last)) = (popped.messages.first(), popped.messages.last()) else { return };
        let expected = self.next_offset.replace(offset(last).saturating_add(1));
        if expected != Some(offset(first)) {
            // Another consumer may have received the messages in between.
            self.alone_until = None;
        } else if self.current == PollKind::Ordinary {
            // Other consumers had their chance, and none took it.
            self.alone_until = Some(Instant::now() + PREFETCH_TIME);
        }
        // Without a backlog at the broker, an early poll would find nothing.
        self.allowed_until = if popped.rest > 0 { self.alone_until } else { None };
    }

    const fn cancel(&mut self) {
        self.allowed_until = None;
    }

    fn begin_request(&mut self) -> PollKind {
        self.current = match self.allowed_until.take() {
            Some(until) if Instant::now() < until => PollKind::Early,
            Some(_) | None => PollKind::Ordinary,
        };
        self.current
    }
}

/// Chooses the attempt id of each request.
///
/// A new id asks for the messages after the last response, and the broker holds that request while the
/// response blocks the queue. The last response's id asks for the same messages again.
struct AttemptIds {
    /// The id of the last response with messages. Empty before the first one, and once it is being reused.
    last: String,
    /// The id of the next request. It is kept after a failure, so that the messages of a lost response are
    /// redelivered immediately.
    next: String,
}

impl AttemptIds {
    fn new() -> Self {
        Self { last: String::new(), next: new_attempt_id() }
    }

    /// Draws a new id for the next request, after a response with `messages`. With the same id, the broker
    /// would deliver them again although they are being processed.
    ///
    /// An empty response also ends a [reuse](Self::reuse_last). Either another consumer has received the
    /// messages, which makes the id worthless, or the broker has skipped the queue while it was reading it
    /// for another request. The two look the same, and in the second case the messages lose an attempt.
    fn advance(&mut self, messages: &[Leased]) {
        let used = mem::replace(&mut self.next, new_attempt_id());
        // The broker records an id only together with messages, so an empty response changes nothing there.
        if !messages.is_empty() {
            self.last = used;
        }
    }

    /// Makes the next request replace the last response, so that the broker counts no attempt. It is called
    /// at most once for each response with messages, so `last` is never empty here.
    fn reuse_last(&mut self) {
        self.next = mem::take(&mut self.last);
    }
}

/// Counts a receiver as waiting, until it is dropped.
pub(super) struct WaitingReceiver<'a>(&'a Poller);

impl<'a> WaitingReceiver<'a> {
    pub(super) fn new(poller: &'a Poller) -> Self {
        poller.settings.receivers.send_modify(|receivers| *receivers += 1);
        Self(poller)
    }
}

impl Drop for WaitingReceiver<'_> {
    fn drop(&mut self) {
        // Nobody waits for the number to fall.
        self.0.settings.receivers.send_if_modified(|receivers| {
            *receivers -= 1;
            false
        });
    }
}

impl<'a> OrderedQueue<'a> {
    pub(super) fn new(poller: &'a Poller, progress: &'a Mutex<SourceProgress>) -> Self {
        Self {
            poller,
            progress,
            unsettled: Vec::new(),
            offered: Offered::default(),
            waiting: VecDeque::new(),
            arrived: Instant::now(),
            pace: 1,
            early_poll: EarlyPoll::default(),
            attempt_ids: AttemptIds::new(),
        }
    }

    pub(super) fn attempt_id(&self) -> String {
        self.attempt_ids.next.clone()
    }

    /// Whether records of the last response may still block the queue at the broker. That is so during an
    /// early poll, whose acks are about to unblock it. Otherwise a retry is pending, and the broker delivers
    /// nothing before it is due, unless the offsets were reset.
    pub(super) const fn is_blocked(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Whether the current request has not waited for the confirmation of the last response's acks.
    pub(super) const fn is_early(&self) -> bool {
        matches!(self.early_poll.current, PollKind::Early)
    }

    /// Allows an early poll after `popped` if the queue has a backlog, and no other consumer waits for it.
    pub(super) fn plan_early_poll(&mut self, popped: &Popped) {
        self.early_poll.plan(popped);
    }

    /// The number of messages for which the next request should reserve buffer capacity.
    pub(super) fn demand(&self) -> usize {
        match self.poller.settings.common.prefetch {
            // A fixed prefetch is a strict limit, so the whole response needs capacity.
            Prefetch::Fixed => self.paced_messages(),
            // Only the offered messages enter the buffer. `prefetch` covers the others.
            Prefetch::Adaptive => self.receiver_messages(),
        }
    }

    /// The number of messages that may be requested regardless of the reserved capacity. They wait outside
    /// the buffer, limited only by the queue's quota of the byte limit.
    pub(super) fn prefetch(&self) -> usize {
        match self.poller.settings.common.prefetch {
            Prefetch::Fixed => 0,
            Prefetch::Adaptive => self.paced_messages(),
        }
    }

    /// The pace, rounded down to whole batches to avoid a short batch. It is at least one batch: a handler
    /// takes about as long for a short batch, so a lower pace would never recover.
    fn paced_messages(&self) -> usize {
        let batch = self.receiver_messages();
        (self.pace - self.pace % batch).max(batch)
    }

    /// How many messages a receiver takes at once.
    fn receiver_messages(&self) -> usize {
        self.poller.settings.ordered_messages.load(Relaxed).clamp(1, MAX_BATCH)
    }

    /// Whether the broker has counted an attempt for messages that cannot be offered yet. That happens if
    /// they were behind a failed message at another consumer.
    pub(super) fn spends_attempts(&self, popped: &Popped) -> bool {
        popped
            .messages
            .iter()
            .skip(self.receiver_messages())
            .any(|leased| leased.message.header.attempt() > 1)
    }

    /// Replaces the response to `poll` by one with only its first messages. The broker then forgets the
    /// attempts of the others.
    pub(super) async fn shorten(
        &self,
        popped: Popped,
        poll: Poll<'_>,
        credit: &Credit<'_, LeaseBuffer>,
    ) -> Result<Popped, ReceiveError> {
        let poll = Poll { messages: self.receiver_messages(), poll_time: Duration::ZERO, ..poll };
        for _ in 0..SHORTEN_ATTEMPTS {
            let shorter = self.poller.poll(poll, credit).await?;
            // A response with a body has replaced the original at the broker, even if `messages` is empty
            // because the client has filtered them all out or could not decode them.
            if shorter.bytes > 0 {
                return Ok(shorter);
            }
            // A broker skips a queue while it reads that queue for another request.
            sleep(MIN_PAUSE).await;
        }
        Ok(popped)
    }

    /// Keeps the messages of a response, and puts the first ones into the buffer.
    pub(super) fn take_in(&mut self, messages: Vec<Leased>) {
        self.attempt_ids.advance(&messages);
        if messages.is_empty() {
            return;
        }
        self.unsettled = messages.iter().map(|leased| leased.lease.record.clone()).collect();
        self.waiting = messages.into();
        self.arrived = Instant::now();
        // A response that was slow to arrive is not offered until `pass_next` has renewed it.
        if self.is_next_fresh() {
            self.offer();
        }
    }

    /// Puts as many records into the buffer as a receiver takes.
    fn offer(&mut self) {
        let wanted = self.receiver_messages();
        let mut messages = self.offered.take_from(&mut self.waiting, wanted);
        self.show_progress(self.offered.first_offset);
        let attempts = &self.poller.settler.state.attempts;
        self.offered.has_spare_attempt = messages.first().is_some_and(|first| {
            first.message.header.attempt() == 1 && !attempts.is_last(&first.message.header)
        });
        // If `wanted` is 1, the offer is one record, and each of its messages becomes an entry. They leave
        // the buffer in order, but several receivers may work on them at once: the order is only kept between
        // records.
        if wanted > 1 {
            // One buffer entry carries the whole batch, so that a single receiver gets all of it.
            messages[0].following = messages.split_off(1);
        }
        self.poller.release(self.poller.window.update(|buffer| buffer.push(messages)));
    }

    /// Hands out the rest of the response, and waits until the next request may be made.
    ///
    /// It returns in one of three situations, which the task tells apart by [`is_early`](Self::is_early) and
    /// [`is_blocked`](Self::is_blocked):
    ///
    /// - An early poll is due. The acks may still be on their way, so `unsettled` keeps its records. If that
    ///   poll brings nothing, the next call waits for them.
    /// - All records have ended, and `unsettled` is empty. The next request is an ordinary long poll.
    /// - A failed message still awaits its retry at the broker after [`RECHECK`]. The task then polls the
    ///   blocked queue without waiting, because an operator's offset reset takes effect only on a request.
    pub(super) async fn until_next_request(&mut self) {
        self.offer_in_order().await;
        if self.is_hung() {
            // No handler could take another response, which would only keep the queue from the other
            // consumers. So this waits until a receiver asks for a message again.
            drop(self.poller.settings.receivers.subscribe().wait_for(|receivers| *receivers > 0).await);
        }
        if self.early_poll.begin_request() == PollKind::Early {
            // Every message has succeeded, so the status shows none as unfinished.
            return self.show_progress(None);
        }
        // The invisible time of such a record is over, or its retry was requested. This consumer has nothing
        // more to send for it, whereas any other record still has an ack or a release on its way.
        let is_with_broker = |record: &LeasedRecord| {
            !record.is_valid(Instant::now()) || matches!(record.outcome().1, Outcome::Retry(_))
        };
        let mut has_failed = false;
        while let Some(record) = self.unsettled.last() {
            // The status shows the last offer as the place where the queue waits. It is set again here,
            // because it was cleared if an early poll came before this call.
            self.progress.lock().first_unfinished = self.offered.first_offset;
            if timeout(RECHECK, record.ended()).await.is_ok() {
                has_failed |= matches!(record.outcome().1, Outcome::Retry(_));
                self.unsettled.pop();
            } else if self.unsettled.iter().all(is_with_broker) {
                // A retry can be hours away, so poll the blocked queue in case its offset was reset.
                return;
            }
            // After a timeout with an ack or a release on its way, the wait for the same record goes on.
        }
        // A failed message stays in the status until the next response, which normally brings it again.
        self.show_progress(self.offered.first_offset.filter(|_| has_failed));
    }

    /// Whether all handlers are busy, and none has taken a message for [`HANG_TIMES`] invisible times.
    fn is_hung(&self) -> bool {
        let Poller { window, settings, settler, .. } = self.poller;
        if *settings.receivers.borrow() > 0 || settler.deliveries.handlers.is_empty() {
            return false;
        }
        let limit = settings.invisible_time.saturating_mul(HANG_TIMES);
        window.read(|buffer| buffer.taken_at).is_some_and(|at| at.elapsed() >= limit)
    }

    /// Publishes the offset for which the queue waits, for the consumer's status.
    fn show_progress(&self, first_unfinished: Option<i64>) {
        let mut progress = self.progress.lock();
        progress.first_unfinished = first_unfinished;
        progress.waiting = self.waiting.len();
    }

    /// Offers the rest of the response, until all of it has passed or gone back to the broker.
    async fn offer_in_order(&mut self) {
        while self.offered.is_pending() || !self.waiting.is_empty() {
            if let Err(stop) = self.pass_next().await {
                // Later messages must not overtake the one that stopped, so return them all to the broker.
                self.pace = 1;
                self.early_poll.cancel();
                self.offered.records.clear();
                self.poller.release(mem::take(&mut self.waiting));
                if stop == Stop::Unseen {
                    self.attempt_ids.reuse_last();
                    // Other consumers get their chance first.
                    sleep(RECHECK).await;
                }
            } else if self.waiting.is_empty() {
                // The whole response has succeeded, so its duration shows how fast the application is.
                let pace =
                    self.unsettled.len() as f64 * PREFETCH_TIME.div_duration_f64(self.arrived.elapsed());
                self.pace = (pace.ceil() as usize).clamp(1, MAX_BATCH);
                // The queue stalls until the broker receives these acks.
                self.poller.settler.acks.flush_now(self.unsettled[0].broker());
            }
        }
    }

    /// Offers the next records if none are on offer, and waits until the offered records are acked or
    /// dead-lettered.
    async fn pass_next(&mut self) -> Result<(), Stop> {
        if !self.offered.is_pending() {
            if !self.is_next_fresh() {
                let next = self.waiting.iter().take(self.receiver_messages());
                let next = Vec::from_iter(next.map(|leased| leased.lease.record.clone()));
                if !self.renewal().renew(|| next).await {
                    // The broker could redeliver these messages while a handler works on them.
                    return Err(Stop::Unseen);
                }
            }
            self.offer();
        }
        // The last time at which running handlers explained why nobody takes the messages.
        let mut busy_at = Instant::now();
        while let Some(record) = self.offered.records.last() {
            match timeout(self.renewal().interval(), record.passage()).await {
                Ok(Passage::Passed) => drop(self.offered.records.pop()),
                Ok(Passage::Unfinished) => return Err(Stop::Unfinished),
                // There is no outcome yet, and a renewal may be due.
                Err(_) => {
                    // The broker counts an attempt whenever another consumer gets a returned message. Busy
                    // consumers would use up the attempts by passing the message back and forth.
                    let leaves_hung_handlers = self.offered.has_spare_attempt && self.is_hung();
                    if !self.poller.settler.deliveries.handlers.is_empty() && !leaves_hung_handlers {
                        busy_at = Instant::now();
                    }
                    boxed(self.keep_offered(busy_at)).await?;
                }
            }
        }
        Ok(())
    }

    /// Renews the offered records that are still in the buffer. Returns them to the broker if that fails,
    /// or if the application has stopped receiving: a whole invisible time has passed since `busy_at`, and
    /// since it last took a message of any queue.
    async fn keep_offered(&self, busy_at: Instant) -> Result<(), Stop> {
        let Poller { window, settings, .. } = self.poller;
        let buffered = || {
            window.read(|buffer| self.offered.records.iter().filter(|it| buffer.has(it)).cloned().collect())
        };
        let is_renewed = self.renewal().renew(buffered).await;
        let active_at = window.read(|buffer| buffer.taken_at).map_or(busy_at, |at| at.max(busy_at));
        if is_renewed && active_at.elapsed() < settings.invisible_time {
            return Ok(());
        }
        let is_offered = |leased: &Leased| self.offered.contains(leased);
        let untaken = window.update(|buffer| buffer.take_surplus(0, is_offered));
        let messages: usize = untaken.iter().map(|leased| 1 + leased.following.len()).sum();
        self.poller.release(untaken);
        // If a receiver has a message, `pass_next` goes on waiting for the passages. A record that was just
        // released, even in part, cannot pass, so no later message overtakes it. That ends in
        // `Stop::Unfinished`, which does not reuse the attempt id, so the released messages lose an attempt.
        if messages == self.offered.messages { Err(Stop::Unseen) } else { Ok(()) }
    }

    /// Whether the first waiting message has nearly all of its invisible time left for its handler.
    fn is_next_fresh(&self) -> bool {
        self.waiting.front().is_some_and(|next| self.renewal().is_fresh(&next.lease.record))
    }

    fn renewal(&self) -> Renewal<'_> {
        Renewal { poller: self.poller, any: &self.unsettled[0], waiting: &self.waiting }
    }
}

/// Why the rest of a response goes back to the broker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// A message has failed, was returned, or has expired.
    Unfinished,
    /// The application never saw the first message, so its redelivery must not count as a new attempt.
    Unseen,
}

fn new_attempt_id() -> String {
    format!("{:016x}{:016x}", random_id(), random_id())
}

impl Drop for OrderedQueue<'_> {
    fn drop(&mut self) {
        self.poller.release(mem::take(&mut self.waiting));
    }
}

/// A response is sized to be processed in this time, well within the shortest invisible time.
const PREFETCH_TIME: Duration = Duration::from_secs(1);
const _: () = assert!(5 * PREFETCH_TIME.as_millis() <= MIN_INVISIBLE_TIME.as_millis());
/// The poll time of an early poll. It is short because a broker sometimes loses the ack's wake-up, and then
/// serves the request only when it expires. Brokers expire a POP 50 ms ahead of time (`PopRequest`), which
/// leaves 20 ms for the acks to arrive.
pub(super) const EARLY_POLL_TIME: Duration = Duration::from_millis(70);
/// How often the queue is polled while it waits for a retry, or after its messages were returned for other
/// consumers.
const RECHECK: Duration = Duration::from_secs(3);
/// After this many invisible times without a free handler, the handlers may be hung. The offered messages are
/// returned one invisible time later.
const HANG_TIMES: u32 = 4;
/// After this many empty responses, `shorten` gives up and uses the original response.
const SHORTEN_ATTEMPTS: usize = 3;
