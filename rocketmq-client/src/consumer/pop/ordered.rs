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

use std::{collections::VecDeque, mem, sync::atomic::Ordering::Relaxed, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{
    buffer::{LeaseBuffer, Leased},
    lease::{LeasedRecord, Outcome},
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
    /// The records that the broker waits for.
    unsettled: Vec<LeasedRecord>,
    /// The records that are in the buffer or held by a receiver.
    offered: Vec<LeasedRecord>,
    /// The number of messages that were offered together.
    offered_messages: usize,
    /// The queue offset of the first of them.
    offered_offset: Option<i64>,
    /// Whether the offered messages may lose an attempt to get away from hung handlers. Long jobs look the
    /// same, so a message loses at most one, and never its last.
    has_spare_attempt: bool,
    /// The messages that have not been offered yet.
    waiting: VecDeque<Leased>,
    arrived: Instant,
    /// The queue offset after the last response's messages.
    next_offset: Option<i64>,
    /// Until then, no other consumer is assumed to wait for the queue.
    alone_until: Option<Instant>,
    /// An early poll follows if all messages of the response have succeeded before this time.
    early_deadline: Option<Instant>,
    /// Whether the current request is an early poll.
    is_early: bool,
    /// How many messages the application is expected to take in [`PREFETCH_TIME`].
    pace: usize,
    /// The attempt id of the last response with messages.
    last_id: String,
    /// The attempt id of the next request. It is kept after a failure, so that the messages of a lost
    /// response are redelivered immediately.
    next_id: String,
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
            offered: Vec::new(),
            waiting: VecDeque::new(),
            arrived: Instant::now(),
            next_offset: None,
            alone_until: None,
            early_deadline: None,
            is_early: false,
            pace: 1,
            offered_messages: 0,
            offered_offset: None,
            has_spare_attempt: false,
            last_id: String::new(),
            next_id: new_attempt_id(),
        }
    }

    pub(super) fn attempt_id(&self) -> String {
        self.next_id.clone()
    }

    /// Whether the broker will deliver nothing, unless the offsets were reset.
    pub(super) const fn is_blocked(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Whether the current request has not waited for the confirmation of the last response's acks.
    pub(super) const fn is_early(&self) -> bool {
        self.is_early
    }

    /// Allows an early poll after `popped` if the queue has a backlog, and no other consumer waits for it.
    ///
    /// An ack wakes the held request that expires first, so early polls would keep the queue from the group's
    /// other consumers. Only an ordinary poll gives them their turn, so one is made every [`PREFETCH_TIME`].
    /// That limit also ensures that the messages are still invisible if a poll overtakes their acks.
    pub(super) fn plan_early_poll(&mut self, popped: &Popped) {
        let offset = |leased: &Leased| leased.message.header.queue_offset();
        let (Some(first), Some(last)) = (popped.messages.first(), popped.messages.last()) else { return };
        if self.next_offset.replace(offset(last).saturating_add(1)) != Some(offset(first)) {
            // Another consumer may have received the messages in between.
            self.alone_until = None;
        } else if !self.is_early {
            self.alone_until = Some(Instant::now() + PREFETCH_TIME);
        }
        self.early_deadline = self.alone_until.filter(|_| popped.rest > 0);
    }

    /// The number of messages for which the next request should reserve buffer capacity.
    pub(super) fn demand(&self) -> usize {
        match self.poller.settings.common.prefetch {
            Prefetch::Fixed => self.paced_messages(),
            Prefetch::Adaptive => self.receiver_messages(),
        }
    }

    /// The number of messages that may be requested regardless of the reserved capacity. They wait outside
    /// the buffer, limited only by the queue's share of the byte limit.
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
        let id = mem::replace(&mut self.next_id, new_attempt_id());
        if messages.is_empty() {
            return;
        }
        self.last_id = id;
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
        let mut messages = Vec::with_capacity(wanted);
        while let Some(next) = self.waiting.front() {
            // The messages of one record stay together, because it is settled as a whole.
            if self.offered.last() != Some(&next.lease.record) {
                if messages.len() >= wanted {
                    break;
                }
                self.offered.push(next.lease.record.clone());
            }
            messages.extend(self.waiting.pop_front());
        }
        self.offered_offset = messages.first().map(|first| first.message.header.queue_offset());
        self.show_progress(self.offered_offset);
        self.offered_messages = messages.len();
        let attempts = &self.poller.settler.state.attempts;
        self.has_spare_attempt = messages.first().is_some_and(|first| {
            first.message.header.attempt() == 1 && !attempts.is_last(&first.message.header)
        });
        if wanted > 1 {
            messages[0].following = messages.split_off(1);
        }
        self.poller.release(self.poller.window.update(|buffer| buffer.push(messages)));
    }

    /// Hands out the rest of the response, and waits until the next request may be made.
    ///
    /// While a failed message awaits its retry at the broker, this returns every [`RECHECK`], because an
    /// offset reset takes effect only on a request.
    pub(super) async fn until_next_request(&mut self) {
        self.offer_in_turn().await;
        if self.is_hung() {
            // Another response would only keep the queue from the other consumers again.
            drop(self.poller.settings.receivers.subscribe().wait_for(|receivers| *receivers > 0).await);
        }
        self.is_early = self.early_deadline.take().is_some_and(|deadline| Instant::now() < deadline);
        if self.is_early {
            return self.show_progress(None);
        }
        let is_with_broker = |record: &LeasedRecord| {
            !record.is_valid(Instant::now()) || matches!(record.outcome().1, Outcome::Retry(_))
        };
        while let Some(record) = self.unsettled.last() {
            // An early poll may have cleared this, but the queue is still waiting.
            self.progress.lock().first_unfinished = self.offered_offset;
            if timeout(RECHECK, record.ended()).await.is_ok() {
                self.unsettled.pop();
            } else if self.unsettled.iter().all(is_with_broker) {
                return;
            }
        }
        self.show_progress(None);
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

    fn show_progress(&self, first_unfinished: Option<i64>) {
        let mut progress = self.progress.lock();
        progress.first_unfinished = first_unfinished;
        progress.waiting = self.waiting.len();
    }

    async fn offer_in_turn(&mut self) {
        while !self.offered.is_empty() || !self.waiting.is_empty() {
            if let Err(stop) = self.pass_next().await {
                // Later messages must not overtake the one that stopped, so return them all to the broker.
                self.pace = 1;
                self.early_deadline = None;
                self.offered.clear();
                self.poller.release(mem::take(&mut self.waiting));
                if stop == Stop::Unseen {
                    // Reusing the attempt id keeps the broker from counting an attempt.
                    self.next_id = mem::take(&mut self.last_id);
                    // Other consumers get their chance first.
                    sleep(RECHECK).await;
                }
            } else if self.waiting.is_empty() {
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
        if self.offered.is_empty() {
            if !self.is_next_fresh() {
                let next = self.waiting.iter().take(self.receiver_messages());
                let next = Vec::from_iter(next.map(|leased| leased.lease.record.clone()));
                if !self.renewal().renew(|| next).await {
                    return Err(Stop::Unseen);
                }
            }
            self.offer();
        }
        let mut busy_at = Instant::now();
        while let Some(record) = self.offered.last() {
            match timeout(self.renewal().interval(), record.is_passed()).await {
                Ok(true) => drop(self.offered.pop()),
                Ok(false) => return Err(Stop::Unfinished),
                Err(_) => {
                    // The broker counts an attempt whenever another consumer gets a returned message. Busy
                    // consumers would use up the attempts by passing the message back and forth.
                    let gives_way = self.has_spare_attempt && self.is_hung();
                    if !self.poller.settler.deliveries.handlers.is_empty() && !gives_way {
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
        let buffered =
            || window.read(|buffer| self.offered.iter().filter(|it| buffer.has(it)).cloned().collect());
        let is_renewed = self.renewal().renew(buffered).await;
        let active_at = window.read(|buffer| buffer.taken_at).map_or(busy_at, |at| at.max(busy_at));
        if is_renewed && active_at.elapsed() < settings.invisible_time {
            return Ok(());
        }
        let is_offered = |leased: &Leased| self.offered.contains(&leased.lease.record);
        let untaken = window.update(|buffer| buffer.take_surplus(0, is_offered));
        let messages: usize = untaken.iter().map(|leased| 1 + leased.following.len()).sum();
        self.poller.release(untaken);
        // If a receiver has a message, its outcome decides.
        if messages == self.offered_messages { Err(Stop::Unseen) } else { Ok(()) }
    }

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
