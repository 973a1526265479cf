//! The shared state of one automatic batch, from its first message until all outcomes are delivered.
//!
//! Each message has two halves. The caller of `send` or `submit` waits in a [`BatchSlot`]. The sending task
//! (`batch/unordered.rs` or `batch/ordered.rs`) takes out the [`BatchEntry`], sends it, and wakes the caller
//! through [`Batch::succeed`] or [`Batch::store_outcomes`]. A message therefore needs no task, channel or
//! timer of its own.
//!
//! Cancelling a `send` drops its slot, which withdraws the message.

use std::{
    fmt, mem,
    ops::RangeInclusive,
    sync::{Arc, OnceLock},
    task::{Context, Poll, Waker},
    thread,
    time::Duration,
};

use rocketmq_transport::{Certainty, RequestDeadline};
use tokio::{
    runtime::{self, Handle},
    sync::Notify,
    time::Instant,
};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::Span;

use super::{
    in_flight::{BatchPermit, BatchesInFlight},
    list_pauses::ListPauses,
};
use crate::{
    message::{Message, UniqueKey},
    producer::{
        outcome::{error::SendError, error_kind::SendErrorKind, part::BatchPart, receipt::SendReceipt},
        policy::division::Division,
    },
    protocol::{produce::batch, status::StatusClass},
    runtime::sync::Mutex,
};

pub(crate) struct Batch {
    pub(crate) origin: Origin,
    /// The deadlines that a joining message may have: the first message's deadline, plus or minus a tenth of
    /// its remaining time. `None` for a batch with sharding keys, which accepts any deadline.
    deadlines: Option<RangeInclusive<Option<Instant>>>,
    /// Counts the topic's batches in flight, so that a partly filled batch can wait while the link is busy.
    pub(crate) in_flight: Arc<BatchesInFlight>,
    gathered: Mutex<Gathered>,
    /// Tells the task to send the batch without waiting any longer.
    pub(crate) is_due: Notify,
    /// Tells the task that all callers have cancelled their sends.
    pub(crate) is_abandoned: Notify,
    /// The first successful request, and the numbers of its messages in ascending order. Callers build their
    /// own receipts from it, without taking the lock.
    stored: OnceLock<(BatchEnd, Vec<usize>)>,
}

/// How the messages of a batch were given to the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Through `send`. Dropping its future withdraws the message.
    Send,
    /// Through `submit`. These batches are numbered in creation order, so that `flush` knows which to wait
    /// for.
    Submit(u64),
}

#[derive(Default)]
struct Gathered {
    /// The messages that the task has not taken yet, sorted by number.
    entries: Vec<BatchEntry>,
    bytes: usize,
    /// Each caller's state, indexed by message number.
    slots: Vec<SlotState>,
    /// The number of callers that have not cancelled.
    callers: usize,
    has_task: bool,
    /// Whether the batch is closed to new messages.
    is_complete: bool,
    /// The runtimes that submitted messages and can take over the task. A runtime is removed when it drops
    /// the task.
    runtimes: Vec<Handle>,
    /// Whether a request was dropped in flight, or was divided after an attempt with an unknown outcome.
    was_interrupted: bool,
}

#[derive(Default)]
struct SlotState {
    waker: Option<Waker>,
    outcome: OwnOutcome,
    /// Whether the caller of a send has dropped its future.
    has_left: bool,
}

/// A message's individual outcome, if it is not covered by [`Batch::stored`].
type OwnOutcome = Option<Box<Result<SendReceipt, SendError>>>;

/// A message in a batch.
pub(crate) struct BatchEntry {
    pub(crate) message: Message,
    pub(crate) began: Instant,
    pub(crate) deadline: RequestDeadline,
    /// Makes a shutdown wait for the message.
    _in_progress: TaskTrackerToken,
    /// The tracing span of a submitted message. It is stored here because no caller's future holds it. `None`
    /// if the span is disabled.
    pub(crate) span: Option<Box<Span>>,
    /// The message id, saved after a failed request so that a retry reuses it. Boxed to keep entries cheap to
    /// move.
    pub(crate) id: Option<Box<UniqueKey>>,
    /// An upper bound on the message's encoded size, in bytes.
    pub(crate) size: usize,
    /// The bytes that a submitted message occupies in the producer's send window.
    pub(crate) charge: u32,
    /// Whether the message was submitted for a stalled broker, and holds a permit for that.
    pub(crate) is_stalled: bool,
    /// Set for a message of `send_in_order`. Its failure pauses only that list, and does not reach `flush`.
    pub(crate) list: Option<Arc<ListPauses>>,
    /// Messages are numbered in the order in which they join.
    number: usize,
}

/// The result of one request for some or all of a batch's messages.
pub(crate) struct BatchEnd {
    pub(crate) keys: Vec<UniqueKey>,
    pub(crate) began: Instant,
    pub(crate) result: Result<SendReceipt, SendError>,
    /// Set if the messages have not failed, but have to be sent in parts.
    pub(crate) division: Option<Box<Division>>,
    /// The position in the request of each remaining message. `None` until some messages are failed ahead of
    /// the others.
    pub(crate) left: Option<Vec<usize>>,
}

/// The caller's handle to its message in a batch, which it polls for the outcome.
pub(crate) struct BatchSlot {
    pub(crate) batch: Arc<Batch>,
    pub(crate) number: usize,
    began: Instant,
    deadline: RequestDeadline,
    /// The size of the body.
    bytes: usize,
}

impl BatchEntry {
    #[inline(always)]
    pub(crate) fn new(
        message: Message,
        began: Instant,
        deadline: RequestDeadline,
        in_progress: TaskTrackerToken,
    ) -> Self {
        let size = batch::size_bound(&message);
        Self {
            message,
            began,
            deadline,
            _in_progress: in_progress,
            span: None,
            id: None,
            size,
            charge: 0,
            is_stalled: false,
            list: None,
            number: 0,
        }
    }

    pub(crate) fn span(&self) -> Span {
        self.span.as_deref().map_or_else(Span::none, Span::clone)
    }

    pub(crate) fn key(&self) -> &str {
        self.message.sharding_key().unwrap_or_default()
    }

    /// Builds this message's outcome. `index` is its position among the request's remaining messages.
    pub(crate) fn outcome(&self, index: usize, end: &BatchEnd) -> Result<SendReceipt, SendError> {
        end.of_message(index, self.message.body().len(), self.began, self.deadline.budget())
    }
}

impl BatchEnd {
    /// Maps an index among the remaining messages to the position in the request.
    #[inline]
    pub(crate) fn position(&self, index: usize) -> usize {
        self.left.as_ref().map_or(index, |left| left[index])
    }

    /// Builds the result for the remaining message at `index`, whose body size is `bytes`.
    #[inline]
    pub(crate) fn of_message(
        &self,
        index: usize,
        bytes: usize,
        began: Instant,
        budget: Duration,
    ) -> Result<SendReceipt, SendError> {
        let index = self.position(index);
        let message_id = self.keys[index];
        let part = BatchPart { index, message_id, bytes, budget, began, batch_began: self.began };
        match &self.result {
            Ok(receipt) => Ok(receipt.of_message(&part)),
            Err(error) => Err(error.of_message(&part)),
        }
    }

    pub(crate) fn was_stored_after_refusal(&self) -> bool {
        let Ok(receipt) = &self.result else { return false };
        receipt.attempts().iter().any(|attempt| attempt.certainty() == Some(Certainty::Refused))
    }

    /// Whether the request has failed with an unknown outcome.
    pub(crate) fn may_be_stored(&self) -> bool {
        self.result.as_ref().is_err_and(|error| error.certainty() == Certainty::Unknown)
    }

    /// Whether a broker refused a request with several messages as too large. The producer's size limit has
    /// then already been lowered.
    pub(crate) fn is_too_large(&self) -> bool {
        self.keys.len() > 1 && self.result.as_ref().is_err_and(|error| error.smaller_batch().is_some())
    }

    /// Whether a broker rejected one of the messages, or their combination, and no broker can have stored the
    /// batch.
    pub(crate) fn is_rejected(&self) -> bool {
        let Err(error) = &self.result else { return false };
        let SendErrorKind::Answer { code, remark } = error.kind() else { return false };
        error.certainty() == Certainty::Refused
            && StatusClass::of(*code, remark) == StatusClass::Rejected
            && !self.is_too_large()
    }
}

impl Batch {
    /// Creates a batch with capacity for `expected` messages, and returns the slot of `first`.
    pub(super) fn begin(
        origin: Origin,
        first: BatchEntry,
        in_flight: &Arc<BatchesInFlight>,
        expected: usize,
    ) -> BatchSlot {
        let entries = Vec::with_capacity(expected);
        let slots = Vec::with_capacity(expected);
        let at = first.deadline.at();
        let margin = first.deadline.remaining(first.began) / 10;
        let similar = at.map(|at| at - margin)..=at.map(|at| at.checked_add(margin).unwrap_or(at));
        let batch = Arc::new(Self {
            origin,
            deadlines: first.message.sharding_key().is_none().then_some(similar),
            in_flight: Arc::clone(in_flight),
            gathered: Mutex::new(Gathered { entries, slots, ..Gathered::default() }),
            is_due: Notify::new(),
            is_abandoned: Notify::new(),
            stored: OnceLock::new(),
        });
        let began = first.began;
        let deadline = first.deadline;
        let bytes = first.message.body().len();
        let number = batch.gathered.lock().add(first, origin);
        BatchSlot { batch, number, began, deadline, bytes }
    }

    /// Adds a message. If its deadline differs too much or it does not fit into `max_bytes`,
    /// [closes](Self::close) the batch and returns the message.
    #[inline(always)]
    pub(super) fn try_add(
        self: Arc<Self>,
        entry: BatchEntry,
        max_bytes: usize,
    ) -> Result<BatchSlot, Box<BatchEntry>> {
        let mut gathered = self.gathered.lock();
        if !gathered.fits(&entry, max_bytes)
            || self.deadlines.as_ref().is_some_and(|similar| !similar.contains(&entry.deadline.at()))
        {
            drop(gathered);
            self.close();
            return Err(Box::new(entry));
        }
        let began = entry.began;
        let deadline = entry.deadline;
        let bytes = entry.message.body().len();
        let number = gathered.add(entry, self.origin);
        drop(gathered);
        Ok(BatchSlot { batch: self, number, began, deadline, bytes })
    }

    /// Closes the batch to new messages, and tells its task to send it now.
    pub(super) fn close(&self) {
        self.gathered.lock().is_complete = true;
        self.is_due.notify_one();
    }

    pub(super) fn fits(&self, entry: &BatchEntry, max_bytes: usize) -> bool {
        self.gathered.lock().fits(entry, max_bytes)
    }

    /// The size of the messages that have joined.
    pub(super) fn bytes(&self) -> usize {
        self.gathered.lock().bytes
    }

    /// Returns `true` to the first caller only, which must then spawn the batch's task.
    pub(crate) fn needs_task(&self) -> bool {
        !mem::replace(&mut self.gathered.lock().has_task, true)
    }

    /// Whether `entry` was submitted, or its caller still waits.
    pub(crate) fn is_wanted(&self, entry: &BatchEntry) -> bool {
        !self.gathered.lock().slots[entry.number].has_left
    }

    /// Closes the batch to new messages, and takes all waiting messages.
    pub(crate) fn take(&self) -> Vec<BatchEntry> {
        let mut gathered = self.gathered.lock();
        gathered.is_complete = true;
        mem::take(&mut gathered.entries)
    }

    /// Like [`take`](Self::take), but takes only the leading messages that fit into `max_bytes`, and at least
    /// one.
    pub(crate) fn take_up_to(&self, max_bytes: usize) -> Vec<BatchEntry> {
        let mut gathered = self.gathered.lock();
        gathered.is_complete = true;
        let mut bytes = 0;
        let exceeding = gathered.entries.iter().position(|entry| {
            bytes += entry.size;
            bytes > max_bytes
        });
        match exceeding {
            Some(index) => gathered.entries.drain(..index.max(1)).collect(),
            None => mem::take(&mut gathered.entries),
        }
    }

    /// Puts messages back in their original order, except those whose callers have cancelled.
    pub(crate) fn put_back(&self, mut entries: Vec<BatchEntry>) {
        let Gathered { entries: waiting, slots, .. } = &mut *self.gathered.lock();
        waiting.extend(entries.extract_if(.., |entry| !slots[entry.number].has_left));
        waiting.sort_by_key(|entry| entry.number);
    }

    /// Takes the message if it is the only one that has joined, and the topic's in-flight limit allows
    /// another batch.
    pub(crate) fn take_only(&self) -> Option<(BatchEntry, BatchPermit)> {
        let mut gathered = self.gathered.lock();
        if gathered.slots.len() != 1 {
            return None;
        }
        let permit = self.in_flight.try_take()?;
        gathered.is_complete = true;
        gathered.entries.pop().map(|entry| (entry, permit))
    }

    /// Takes out the messages that `filter` accepts.
    pub(crate) fn extract(&self, mut filter: impl FnMut(&BatchEntry) -> bool) -> Vec<BatchEntry> {
        let mut gathered = self.gathered.lock();
        let extracted = Vec::from_iter(gathered.entries.extract_if(.., |entry| filter(entry)));
        gathered.bytes -= extracted.iter().map(|entry| entry.size).sum::<usize>();
        extracted
    }

    /// Forgets the runtime `ended`, which has dropped the batch's task, and returns another submitter's
    /// runtime to take over.
    pub(crate) fn next_runtime(&self, ended: runtime::Id) -> Option<Handle> {
        if thread::panicking() {
            // The task panicked, and would panic again on another runtime.
            return None;
        }
        let runtimes = &mut self.gathered.lock().runtimes;
        runtimes.retain(|runtime| runtime.id() != ended);
        runtimes.first().cloned()
    }

    /// Records that the messages that have an id may be stored already, whatever their next request brings.
    pub(crate) fn mark_interrupted(&self) {
        self.gathered.lock().was_interrupted = true;
    }

    /// Whether a broker may have stored `entry` through an earlier request.
    pub(crate) fn was_interrupted(&self, entry: &BatchEntry) -> bool {
        entry.id.is_some() && self.gathered.lock().was_interrupted
    }

    pub(crate) fn has_callers(&self) -> bool {
        self.gathered.lock().callers > 0
    }

    /// Publishes a successful result, and wakes the callers of `entries`.
    pub(crate) fn succeed(&self, entries: Vec<BatchEntry>, end: BatchEnd) {
        match self.stored.set((end, entries.iter().map(|entry| entry.number).collect())) {
            Ok(()) => {
                drop(entries);
                let (_, numbers) = self.stored.get().expect("the result was just set");
                self.wake(numbers.iter().map(|number| (*number, None)));
            }
            // The batch was sent in parts, and an earlier part occupies `stored`. Build individual receipts.
            Err((end, _)) => {
                let outcomes =
                    Vec::from_iter(entries.iter().enumerate().map(|(index, it)| it.outcome(index, &end)));
                self.store_outcomes(entries, outcomes);
            }
        }
    }

    /// Stores an individual outcome for each of `entries`, and wakes their callers.
    pub(crate) fn store_outcomes(
        &self,
        entries: Vec<BatchEntry>,
        outcomes: impl IntoIterator<Item = Result<SendReceipt, SendError>>,
    ) {
        // Collect first, so that the messages are dropped before the lock is taken.
        let ended =
            entries.into_iter().zip(outcomes).map(|(it, outcome)| (it.number, Some(Box::new(outcome))));
        self.wake(Vec::from_iter(ended));
    }

    fn wake(&self, ended: impl IntoIterator<Item = (usize, OwnOutcome)>) {
        let mut gathered = self.gathered.lock();
        let wakers = Vec::from_iter(ended.into_iter().filter_map(|(number, outcome)| {
            let slot = &mut gathered.slots[number];
            slot.outcome = outcome;
            slot.waker.take()
        }));
        drop(gathered);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Gathered {
    const fn fits(&self, entry: &BatchEntry, max_bytes: usize) -> bool {
        !self.is_complete && self.bytes + entry.size <= max_bytes
    }

    /// Appends the message and returns its number.
    #[inline(always)]
    fn add(&mut self, entry: BatchEntry, origin: Origin) -> usize {
        // Only submitted batches need their runtimes recorded: callers of `send` share a batch only within
        // one runtime.
        if origin != Origin::Send
            && let Ok(runtime) = Handle::try_current()
            && self.runtimes.iter().all(|known| known.id() != runtime.id())
        {
            self.runtimes.push(runtime);
        }
        let number = self.slots.len();
        self.slots.push(SlotState::default());
        (self.callers, self.bytes) = (self.callers + 1, self.bytes + entry.size);
        self.entries.push(BatchEntry { number, ..entry });
        number
    }
}

impl BatchSlot {
    #[inline]
    pub(crate) fn poll_outcome(&self, context: &Context<'_>) -> Poll<Result<SendReceipt, SendError>> {
        let (end, index) = match self.stored() {
            Some(stored) => stored,
            None => {
                let slot = &mut self.batch.gathered.lock().slots[self.number];
                // Check `stored` again under the lock. `succeed` sets it before it takes the wakers, so no
                // wake-up is missed.
                match (slot.outcome.take(), self.stored()) {
                    (Some(outcome), _) => return Poll::Ready(*outcome),
                    (None, Some(stored)) => stored,
                    (None, None) => {
                        slot.waker = Some(context.waker().clone());
                        return Poll::Pending;
                    }
                }
            }
        };
        Poll::Ready(end.of_message(index, self.bytes, self.began, self.deadline.budget()))
    }

    /// The shared successful result and this message's index in it, if it covers this message.
    fn stored(&self) -> Option<(&BatchEnd, usize)> {
        let (end, numbers) = self.batch.stored.get()?;
        if numbers.get(self.number) == Some(&self.number) {
            // The usual case: the request contained all earlier messages, so no search is needed.
            return Some((end, self.number));
        }
        Some((end, numbers.binary_search(&self.number).ok()?))
    }
}

/// Withdraws the message of a cancelled `send`, unless the task has already taken it.
impl Drop for BatchSlot {
    fn drop(&mut self) {
        // Submitted and stored messages cannot be withdrawn.
        if self.batch.origin != Origin::Send || self.stored().is_some() {
            return;
        }
        let mut gathered = self.batch.gathered.lock();
        let index = gathered.entries.binary_search_by_key(&self.number, |entry| entry.number);
        let withdrawn = index.map(|index| gathered.entries.remove(index));
        gathered.bytes -= withdrawn.as_ref().map_or(0, |entry| entry.size);
        gathered.slots[self.number].has_left = true;
        gathered.callers -= 1;
        let is_abandoned = gathered.callers == 0;
        gathered.is_complete |= is_abandoned;
        drop(gathered);
        if is_abandoned {
            // The task cancels its request and exits.
            self.batch.is_abandoned.notify_one();
        }
    }
}

impl fmt::Debug for BatchSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchSlot").field("number", &self.number).finish_non_exhaustive()
    }
}
