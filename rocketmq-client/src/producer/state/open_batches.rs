//! Batches of messages that are sent at the same time, until they are complete.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
    task::{Context, Poll, Waker},
    time::Duration,
};

use rocketmq_transport::{Certainty, RequestDeadline};
use tokio::{
    runtime,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::yield_now,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::Span;

use crate::{
    message::{Message, UniqueKey, validate},
    producer::outcome::{error::SendError, error_kind::SendErrorKind, part::BatchPart, receipt::SendReceipt},
    protocol::{produce::batch, status::StatusClass},
};

/// The limits of the batches that a producer makes by itself
/// ([`ProducerBuilder::auto_batch`](crate::ProducerBuilder::auto_batch)).
///
/// Messages of one topic that [`Producer::send`](crate::Producer::send) gets at the same time share a request and a queue. A
/// message waits only while four batches of its topic are in flight, up to 20 ms, unless [`max_delay`](Self::max_delay) is set.
/// This time counts as [`Stage::Admission`](rocketmq_transport::Stage::Admission).
///
/// Each message has its own id, receipt, deadline and error. A broker stores a batch as a whole or not at all, so the outcome of a
/// batch is that of each message. If the future of a send is dropped before its batch is complete, the message is not sent.
/// Later it is sent with the others, unless the futures of all of them are dropped.
///
/// These messages have a request of their own: those with a delay, a priority, a lite topic, a sharding key or
/// [`SendOptions`](crate::SendOptions) other than
/// a deadline, those for retry topics, those that are compressed, and those that are larger than [`max_bytes`](Self::max_bytes) or
/// expire too soon to wait. [`Producer::submit`](crate::Producer::submit) makes batches of messages with sharding keys.
/// Messages share a batch only if their remaining times differ by at most a tenth. It ends at the first of their deadlines. If
/// it was not sent until then, the others continue alone. So do all messages of a batch that the broker rejects.
///
/// [`Producer::resolve_unknown`](crate::Producer::resolve_unknown) finds each message by its id.
///
/// # Examples
///
/// ```
/// use rocketmq_client::{AutoBatch, Producer};
///
/// let mut limits = AutoBatch::default();
/// limits.max_bytes = 32 << 10;
/// let producer = Producer::builder("orders").namesrv("127.0.0.1:9876").auto_batch(limits).build()?;
/// # Ok::<(), rocketmq_client::BuildError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AutoBatch {
    /// How long a batch waits for further messages after its first one. Default zero: only messages that are ready together
    /// share a batch.
    pub max_delay: Duration,
    /// The maximum size of a batch in bytes, with properties. Default 128 KiB. The producer's `max_message_size` is a limit as well.
    pub max_bytes: usize,
    /// The maximum number of messages in a batch. Default 256, minimum 1.
    pub max_messages: usize,
}

impl Default for AutoBatch {
    fn default() -> Self {
        Self { max_delay: Duration::ZERO, max_bytes: 128 << 10, max_messages: 256 }
    }
}

/// The batches that messages can still join, by topic.
pub(crate) struct OpenBatches {
    limits: AutoBatch,
    topics: Mutex<HashMap<Arc<str>, TopicBatches>>,
}

struct TopicBatches {
    open: Weak<Batch>,
    /// The number of messages that have joined the last batch, and so are expected for the next one.
    joined: usize,
    /// Has a permit for each batch that may be in flight before others wait.
    turns: Arc<Semaphore>,
}

/// A batch, from its first message to its outcome.
pub(crate) struct Batch {
    limits: AutoBatch,
    /// The runtime of all callers.
    runtime: runtime::Id,
    /// The deadline of the first message.
    deadline: RequestDeadline,
    turns: Arc<Semaphore>,
    gathered: Mutex<Gathered>,
    /// Notified when no other message can join.
    is_full: Notify,
    /// Notified when all callers have left.
    is_abandoned: Notify,
    /// `None` if the task has ended without an outcome.
    outcome: OnceLock<Option<BatchOutcome>>,
}

#[derive(Default)]
struct Gathered {
    /// Callers are numbered in the order in which they join.
    messages: Vec<GatheredMessage<usize>>,
    bytes: usize,
    /// The waker of each caller, by its number.
    wakers: Vec<Option<Waker>>,
    /// The numbers of the callers that left before the batch was complete.
    withdrawn: Vec<usize>,
    /// The number of callers that have not left.
    callers: usize,
    /// The span of the first message, until the task of the batch starts in it.
    span: Option<Span>,
    is_complete: bool,
}

/// A message that waits for its batch.
pub(crate) struct GatheredMessage<C> {
    pub(crate) message: Message,
    pub(crate) deadline: RequestDeadline,
    pub(crate) in_progress: Option<TaskTrackerToken>,
    pub(crate) caller: C,
}

/// A batch that was sent, or has failed.
pub(crate) struct BatchEnd {
    pub(crate) keys: Vec<UniqueKey>,
    pub(crate) began: Instant,
    /// The first of the deadlines, at which the batch ends.
    pub(crate) deadline: RequestDeadline,
    pub(crate) result: Result<SendReceipt, SendError>,
}

/// What the callers of a batch wait for.
pub(crate) struct BatchOutcome {
    pub(crate) end: BatchEnd,
    /// The numbers of the callers whose messages are not in the batch, in ascending order.
    pub(crate) withdrawn: Vec<usize>,
    /// The messages, if the batch has failed.
    pub(crate) failed: Vec<Message>,
}

/// The place of a message in a batch. Its drop withdraws the message, unless the batch is complete.
pub(crate) struct Membership {
    batch: Arc<Batch>,
    number: usize,
}

impl<C> GatheredMessage<C> {
    /// An upper bound of its size in a batch, in bytes.
    pub(crate) fn size(&self) -> usize {
        batch::size_bound(&self.message)
    }
}

impl BatchEnd {
    /// The result for message `index`, whose body has `bytes` bytes.
    #[inline]
    pub(crate) fn of_message(
        &self,
        index: usize,
        bytes: usize,
        began: Instant,
        deadline: RequestDeadline,
    ) -> Result<SendReceipt, SendError> {
        let (message_id, budget) = (self.keys[index], deadline.budget());
        let part = BatchPart { index, message_id, bytes, budget, began, batch_began: self.began };
        match &self.result {
            Ok(receipt) => Ok(receipt.of_message(&part)),
            Err(error) => Err(error.of_message(&part)),
        }
    }

    /// Whether the batch is stored nowhere, because a broker does not accept it as it is.
    pub(crate) fn is_rejected(&self) -> bool {
        let Err(error) = &self.result else { return false };
        let SendErrorKind::Answer { code, remark } = error.kind() else { return false };
        error.certainty() == Certainty::Refused && StatusClass::of(*code, remark) == StatusClass::Rejected
    }
}

impl OpenBatches {
    pub(crate) fn new(limits: AutoBatch) -> Self {
        Self { limits, topics: Mutex::default() }
    }

    /// Whether `message` fits into a batch for any queue, and has the time to wait for it.
    pub(crate) fn accepts(&self, message: &Message, remaining: Duration) -> bool {
        batch::size_bound(message) <= self.limits.max_bytes
            && remaining > self.limits.max_delay.saturating_add(MAX_TURN)
            && message.sharding_key().is_none()
    }

    /// Adds a message to the open batch of its topic, or to a new one if it does not fit there. Returns it if its topic is invalid.
    pub(crate) fn join(
        &self,
        message: GatheredMessage<usize>,
        runtime: runtime::Id,
        now: Instant,
    ) -> Result<Membership, Box<Message>> {
        let mut topics = lock(&self.topics);
        let topic = match topics.get_mut(message.message.topic()) {
            Some(topic) => topic,
            None if validate::topic(message.message.topic()).is_err() => {
                return Err(Box::new(message.message));
            }
            None => topics.entry(message.message.shared_topic().clone()).or_insert(TopicBatches {
                open: Weak::new(),
                joined: 0,
                turns: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
            }),
        };
        let open = topic.open.upgrade();
        if let Some(batch) = open {
            let gathered = lock(&batch.gathered);
            let is_similar = runtime == batch.runtime && are_close(batch.deadline, message.deadline, now);
            let has_room = gathered.messages.len() < self.limits.max_messages
                && gathered.bytes + message.size() <= self.limits.max_bytes;
            if is_similar && has_room && !gathered.is_complete {
                topic.joined += 1;
                drop(topics);
                let number = batch.add(gathered, message);
                return Ok(Membership { batch, number });
            }
            drop(gathered);
            batch.is_full.notify_one();
        }
        let batch = Arc::new(Batch::new(self.limits, topic, message.deadline, runtime));
        let number = batch.add(lock(&batch.gathered), message);
        (topic.open, topic.joined) = (Arc::downgrade(&batch), 1);
        Ok(Membership { batch, number })
    }
}

impl Batch {
    fn new(limits: AutoBatch, topic: &TopicBatches, deadline: RequestDeadline, runtime: runtime::Id) -> Self {
        let gathered = Gathered {
            messages: Vec::with_capacity(topic.joined),
            wakers: Vec::with_capacity(topic.joined),
            span: Some(Span::current()),
            ..Gathered::default()
        };
        Self {
            limits,
            runtime,
            deadline,
            turns: topic.turns.clone(),
            gathered: Mutex::new(gathered),
            is_full: Notify::new(),
            is_abandoned: Notify::new(),
            outcome: OnceLock::new(),
        }
    }

    /// Adds a message that fits, and returns the number of its caller.
    fn add(&self, mut gathered: MutexGuard<'_, Gathered>, message: GatheredMessage<usize>) -> usize {
        let caller = gathered.wakers.len();
        gathered.wakers.push(None);
        gathered.callers += 1;
        gathered.bytes += message.size();
        gathered.messages.push(GatheredMessage { caller, ..message });
        let is_full = gathered.messages.len() == self.limits.max_messages;
        drop(gathered);
        if is_full {
            self.is_full.notify_one();
        }
        caller
    }

    /// Waits until the batch is full, or its delay has passed and it is its turn.
    pub(crate) async fn gather(&self) -> Option<OwnedSemaphorePermit> {
        let turn = async {
            if self.limits.max_delay.is_zero() {
                // Other callers that are ready join meanwhile.
                yield_now().await;
            } else {
                sleep(self.limits.max_delay).await;
            }
            timeout(MAX_TURN, self.turns.clone().acquire_owned()).await.ok()?.ok()
        };
        tokio::select! {
            turn = turn => turn,
            () = self.is_full.notified() => None,
        }
    }

    /// Accepts no more messages. Returns those that it has, and the numbers of those that were withdrawn.
    pub(crate) fn complete(&self) -> (Vec<GatheredMessage<usize>>, Vec<usize>) {
        let mut gathered = lock(&self.gathered);
        gathered.is_complete = true;
        gathered.withdrawn.sort_unstable();
        (mem::take(&mut gathered.messages), mem::take(&mut gathered.withdrawn))
    }

    /// Waits until all callers have left.
    pub(crate) async fn abandoned(&self) {
        self.is_abandoned.notified().await;
    }

    /// Sets the outcome, unless there is one, and wakes the callers.
    pub(crate) fn end(&self, outcome: Option<BatchOutcome>) {
        let _ = self.outcome.set(outcome);
        let mut gathered = lock(&self.gathered);
        gathered.is_complete = true;
        let wakers = mem::take(&mut gathered.wakers);
        drop(gathered);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

impl Membership {
    pub(crate) const fn is_first(&self) -> bool {
        self.number == 0
    }

    /// The batch and its span, if this caller has to start its task. That is the first one, unless the second is faster.
    pub(crate) fn start(&self) -> Option<(Arc<Batch>, Span)> {
        if self.number > 1 {
            return None;
        }
        lock(&self.batch.gathered).span.take().map(|span| (self.batch.clone(), span))
    }

    pub(crate) fn poll_outcome(&self, context: &Context<'_>) -> Poll<Option<&BatchOutcome>> {
        // The wakers are taken after the outcome is set.
        if self.batch.outcome.get().is_none()
            && let Some(waker) = lock(&self.batch.gathered).wakers.get_mut(self.number)
        {
            *waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(self.batch.outcome.get().and_then(Option::as_ref))
    }

    /// The position of the message in the request.
    pub(crate) fn index_in(&self, outcome: &BatchOutcome) -> usize {
        self.number - outcome.withdrawn.partition_point(|withdrawn| *withdrawn < self.number)
    }

    /// Takes the message out of the batch if it is the only one and does not have to wait. No task is needed then.
    pub(crate) async fn alone(&self) -> Option<(GatheredMessage<usize>, OwnedSemaphorePermit)> {
        if !self.batch.limits.max_delay.is_zero() {
            return None;
        }
        // Other callers that are ready join meanwhile.
        yield_now().await;
        let mut gathered = lock(&self.batch.gathered);
        if gathered.is_complete || gathered.wakers.len() > 1 {
            return None;
        }
        let turn = self.batch.turns.clone().try_acquire_owned().ok()?;
        gathered.is_complete = true;
        gathered.messages.pop().map(|message| (message, turn))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        if self.batch.outcome.get().is_some() {
            return;
        }
        let mut gathered = lock(&self.batch.gathered);
        let index = gathered.messages.binary_search_by_key(&self.number, |message| message.caller);
        let withdrawn = index.map(|index| gathered.messages.remove(index));
        if let Ok(withdrawn) = &withdrawn {
            gathered.bytes -= withdrawn.size();
            gathered.withdrawn.push(self.number);
        }
        gathered.callers -= 1;
        let is_abandoned = gathered.callers == 0;
        gathered.is_complete |= is_abandoned;
        drop(gathered);
        if is_abandoned {
            self.batch.is_abandoned.notify_one();
        }
    }
}

/// Whether the remaining times differ by at most a tenth of the longer one.
fn are_close(one: RequestDeadline, other: RequestDeadline, now: Instant) -> bool {
    let (one, other) = (one.remaining(now), other.remaining(now));
    one.abs_diff(other) <= one.max(other) / 10
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code that can panic runs under the locks while the state is inconsistent.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The number of batches of a topic in flight, after which others wait for a turn.
const MAX_IN_FLIGHT: usize = 4;
/// How long a batch waits for its turn.
const MAX_TURN: Duration = Duration::from_millis(20);
