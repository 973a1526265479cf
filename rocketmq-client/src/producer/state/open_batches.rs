//! Batches of messages that are sent at the same time, until they are complete.

use std::{
    collections::HashMap,
    mem,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::{FutureExt, Shared, WeakShared};
use rocketmq_transport::RequestDeadline;
use tokio::{
    runtime,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::yield_now,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::{
    message::{Message, UniqueKey, queue::RETRY_PREFIX},
    producer::outcome::{error::SendError, receipt::SendReceipt},
    protocol::produce::batch,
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
/// These messages have a request of their own: those with a delay, a sharding key or [`SendOptions`](crate::SendOptions) other than
/// a deadline, those for retry topics, those that are compressed, and those that are larger than [`max_bytes`](Self::max_bytes) or
/// expire too soon to wait.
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
    open: Option<(Arc<Batch>, WeakShared<BatchSend>)>,
    /// Has a permit for each batch that may be in flight before others wait.
    turns: Arc<Semaphore>,
}

/// A batch that gathers messages.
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
}

struct Gathered {
    messages: Vec<GatheredMessage>,
    bytes: usize,
    /// The number of the next message.
    next: usize,
    is_complete: bool,
}

/// A message that waits for its batch.
pub(crate) struct GatheredMessage {
    /// The number within the batch, in ascending order. Messages that were withdrawn leave gaps.
    pub(crate) number: usize,
    pub(crate) message: Message,
    pub(crate) deadline: RequestDeadline,
    pub(crate) in_progress: TaskTrackerToken,
}

/// The send of a batch by a task that begins with the first poll. The drop aborts it. `None` if all messages were withdrawn.
pub(crate) type BatchSend = Pin<Box<dyn Future<Output = Option<Arc<BatchEnd>>> + Send>>;

/// A batch and its send, which all of its callers wait for.
type JoinedBatch = (Arc<Batch>, Shared<BatchSend>);

/// A batch that was sent, or has failed.
pub(crate) struct BatchEnd {
    /// The numbers of the messages.
    pub(crate) numbers: Vec<usize>,
    pub(crate) messages: Vec<Message>,
    pub(crate) keys: Vec<UniqueKey>,
    pub(crate) began: Instant,
    /// The first of the deadlines, at which the batch ends.
    pub(crate) deadline: RequestDeadline,
    pub(crate) result: Result<SendReceipt, SendError>,
}

/// The place of a message in a batch. Its drop withdraws the message, unless the batch is complete.
pub(crate) struct Membership {
    batch: Arc<Batch>,
    pub(crate) number: usize,
}

impl OpenBatches {
    pub(crate) fn new(limits: AutoBatch, max_message_size: usize) -> Self {
        let limits = AutoBatch { max_bytes: limits.max_bytes.min(max_message_size), ..limits };
        Self { limits, topics: Mutex::default() }
    }

    /// Whether `message` may share a request.
    pub(crate) fn accepts(&self, message: &Message, remaining: Duration) -> bool {
        batch::size_bound(message) <= self.limits.max_bytes
            && remaining > self.limits.max_delay.saturating_add(MAX_TURN)
            && message.sharding_key().is_none()
            && message.delay_property().is_none()
            && !message.topic().starts_with(RETRY_PREFIX)
    }

    /// Adds a message to the open batch of its topic. If it does not fit there, it begins a new one, which `send` sends.
    pub(crate) fn join(
        &self,
        mut message: GatheredMessage,
        runtime: runtime::Id,
        send: impl FnOnce(Arc<Batch>) -> BatchSend,
    ) -> (Membership, Shared<BatchSend>) {
        let topic = message.message.shared_topic().clone();
        let (open, turns) = self.open_batch(&topic);
        if let Some((batch, sending)) = open {
            match batch.add(message, runtime) {
                Ok(number) => return (Membership { batch, number }, sending),
                Err(refused) => message = *refused,
            }
        }
        let batch = Arc::new(Batch::new(self.limits, message, runtime, turns));
        let sending = send(batch.clone()).shared();
        let open = sending.downgrade().map(|sending| (batch.clone(), sending));
        let mut topics = lock(&self.topics);
        let replaced = topics.get_mut(&topic).and_then(|batches| mem::replace(&mut batches.open, open));
        drop(topics);
        drop(replaced);
        (Membership { batch, number: 0 }, sending)
    }

    fn open_batch(&self, topic: &Arc<str>) -> (Option<JoinedBatch>, Arc<Semaphore>) {
        let mut topics = lock(&self.topics);
        let new = || TopicBatches { open: None, turns: Arc::new(Semaphore::new(MAX_IN_FLIGHT)) };
        let batches = topics.entry(topic.clone()).or_insert_with(new);
        let open =
            batches.open.as_ref().and_then(|(batch, sending)| Some((batch.clone(), sending.upgrade()?)));
        (open, batches.turns.clone())
    }
}

impl Batch {
    fn new(limits: AutoBatch, first: GatheredMessage, runtime: runtime::Id, turns: Arc<Semaphore>) -> Self {
        let (deadline, bytes) = (first.deadline, batch::size_bound(&first.message));
        let gathered = Mutex::new(Gathered { messages: vec![first], bytes, next: 1, is_complete: false });
        let is_full = Notify::new();
        if limits.max_messages == 1 {
            is_full.notify_one();
        }
        Self { limits, runtime, deadline, turns, gathered, is_full }
    }

    /// Adds a message and returns its number. Returns the message if it has to join another batch.
    fn add(&self, mut message: GatheredMessage, runtime: runtime::Id) -> Result<usize, Box<GatheredMessage>> {
        let AutoBatch { max_bytes, max_messages, .. } = self.limits;
        let bytes = batch::size_bound(&message.message);
        let is_similar =
            runtime == self.runtime && are_close(self.deadline, message.deadline, Instant::now());
        let mut gathered = lock(&self.gathered);
        let has_room = gathered.messages.len() < max_messages && gathered.bytes + bytes <= max_bytes;
        if !is_similar || gathered.is_complete || !has_room {
            drop(gathered);
            // The next message joins the batch that this one begins.
            self.is_full.notify_one();
            return Err(Box::new(message));
        }
        message.number = gathered.next;
        gathered.next += 1;
        gathered.bytes += bytes;
        gathered.messages.push(message);
        let (number, is_full) = (gathered.next - 1, gathered.messages.len() == max_messages);
        drop(gathered);
        if is_full {
            self.is_full.notify_one();
        }
        Ok(number)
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

    /// Accepts no more messages, and returns those that have joined.
    pub(crate) fn complete(&self) -> Vec<GatheredMessage> {
        let mut gathered = lock(&self.gathered);
        gathered.is_complete = true;
        mem::take(&mut gathered.messages)
    }
}

impl Membership {
    /// Takes the message out of the batch if it is the only one and does not have to wait. No task is needed then.
    pub(crate) async fn alone(&self) -> Option<(GatheredMessage, OwnedSemaphorePermit)> {
        if self.number > 0 || !self.batch.limits.max_delay.is_zero() {
            return None;
        }
        // Other callers that are ready join meanwhile.
        yield_now().await;
        let mut gathered = lock(&self.batch.gathered);
        if gathered.next > 1 {
            return None;
        }
        let turn = self.batch.turns.clone().try_acquire_owned().ok()?;
        gathered.is_complete = true;
        gathered.messages.pop().map(|message| (message, turn))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut gathered = lock(&self.batch.gathered);
        let Ok(index) = gathered.messages.binary_search_by_key(&self.number, |message| message.number) else {
            return;
        };
        let withdrawn = gathered.messages.remove(index);
        gathered.bytes -= batch::size_bound(&withdrawn.message);
        drop(gathered);
    }
}

/// Whether the remaining times differ by at most a tenth of the longer one.
fn are_close(one: RequestDeadline, other: RequestDeadline, now: Instant) -> bool {
    let (one, other) = (one.remaining(now), other.remaining(now));
    one.abs_diff(other) <= one.max(other) / 10
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code that can panic runs under the locks while the state is inconsistent.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The number of batches of a topic in flight, after which others wait for a turn.
const MAX_IN_FLIGHT: usize = 4;
/// How long a batch waits for its turn.
const MAX_TURN: Duration = Duration::from_millis(20);
