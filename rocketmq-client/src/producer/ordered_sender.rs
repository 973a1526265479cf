//! Sends lists of messages to fixed queues, in order. `rmq copy` and `rmq produce` use it.
//!
//! Each queue has one request in flight, and the queues run side by side. Unlike `submit`, this also keeps
//! the order of messages without a sharding key, and a failure stops all keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::TransportErrorKind;
use tokio::{runtime::Handle, sync::OnceCell, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    batch::sending::may_share,
    handle::Producer,
    outcome::{error::SendError, error_kind::SendErrorKind, receipt::SendReceipt},
    policy::options::SendOptions,
    send::{
        execute::{confirmed, execute},
        history::{History, invalid},
        retries::Retries,
        spec::{MessageKind, SendSpec},
    },
    state::{ProducerState, batch::BatchEnd},
    submit::look_up_route,
};
use crate::{
    cluster::routes::PublishRoute,
    message::{
        Message,
        compression::{CompressionFormat, compress},
        properties::LITE_TOPIC,
        queue::MessageQueue,
    },
    protocol::{code, heartbeat::java_hash, produce::batch, status::StatusClass},
    runtime::{
        futures::{boxed, join_all},
        sync::Mutex,
        system::spawn_blocking,
        tasks::joined,
    },
};

/// A message and the queue that it has to go to.
#[derive(Clone, Debug)]
pub struct PlacedMessage {
    /// The message.
    pub message: Message,
    /// A queue of the message's topic.
    pub queue: MessageQueue,
    /// Whether a broker has stored the message before. The producer's limits then do not apply, and the body
    /// is compressed if it does not fit otherwise.
    pub is_copy: bool,
}

/// Selects queues of one topic, and sends to them in order.
///
/// It selects by the first route that it finds, so that nothing moves to another queue during an outage.
#[derive(Debug)]
pub struct OrderedSender {
    producer: Producer,
    topic: Arc<str>,
    route: OnceCell<Arc<PublishRoute>>,
    /// The bytes that brokers would confirm in a quarter of the timeout, at the pace of the last round.
    confirmed_bytes: AtomicUsize,
    /// The brokers that have stored a single message without keys. For a compacted topic, a broker refuses
    /// such a message only if it comes alone. Within a batch it is confirmed, but never delivered.
    keys_optional: Mutex<BTreeSet<Arc<str>>>,
}

impl OrderedSender {
    /// A sender for `topic`. It uses the producer's settings, but not its hooks, spans or metrics.
    pub fn new(producer: Producer, topic: Arc<str>) -> Self {
        Self {
            producer,
            topic,
            route: OnceCell::new(),
            confirmed_bytes: AtomicUsize::new(0),
            keys_optional: Mutex::default(),
        }
    }

    /// The queue that the sharding key or the lite topic of `message` selects, if it has one.
    ///
    /// # Errors
    ///
    /// The route is not found, or the producer's selector refuses the key.
    pub async fn queue_of_key(&self, message: &Message) -> Result<Option<MessageQueue>, SendError> {
        let producer = &*self.producer.0;
        if message.sharding_key().is_none() && message.property(LITE_TOPIC).is_none() {
            return Ok(None);
        }
        let route = self.route().await?;
        producer.settings.key_routing.queue(route, message).map_err(|error| {
            invalid(&SendSpec::new(producer, message.clone(), SendOptions::default()), error)
        })
    }

    /// The queue for the messages of queue `id` at `broker` of another topic. It has the same broker and id
    /// if there is such a queue. Otherwise, the queues of one broker map to consecutive queues.
    ///
    /// # Errors
    ///
    /// The route is not found.
    pub async fn queue_like(&self, broker: &str, id: u32) -> Result<MessageQueue, SendError> {
        let route = self.route().await?;
        let same = route.named(broker).map(|broker| broker.queue(id));
        let other = || route.keys().queue_of_hash(java_hash(broker).unsigned_abs().wrapping_add(id));
        Ok(same.filter(|queue| route.find(queue).is_some()).unwrap_or_else(other))
    }

    /// Looks up the route now, instead of when the first queue is selected.
    ///
    /// # Errors
    ///
    /// The route is not found.
    pub async fn start(&self) -> Result<(), SendError> {
        self.route().await.map(drop)
    }

    async fn route(&self) -> Result<&PublishRoute, SendError> {
        let look_up = || async {
            boxed(look_up_route(&self.producer.0, &Message::new(Arc::clone(&self.topic), "any"))).await
        };
        Ok(self.route.get_or_try_init(look_up).await?)
    }

    /// Sends `messages`, and calls `ended` with the index and the outcome of each that was tried.
    ///
    /// After a failure, only messages with lower indexes are still sent. Other queues may already have
    /// stored later ones. Once `stop` is cancelled, only messages before the last one that was tried are
    /// still sent, so that the stored ones leave no gaps.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, messages may be stored without a call of `ended`.
    pub async fn send(
        &self,
        messages: &[PlacedMessage],
        stop: &CancellationToken,
        ended: impl Fn(usize, Result<SendReceipt, SendError>) + Sync,
    ) {
        let producer = &*self.producer.0;
        let timeout = producer.settings.timeout;
        let list = Sending {
            producer,
            keys_optional: &self.keys_optional,
            messages,
            stop,
            ended: &ended,
            tried: AtomicUsize::new(0),
            limit: AtomicUsize::new(messages.len()),
        };
        let mut next = 0;
        while next < list.limit() {
            // A round is only as large as the link can carry in time, since all its queues send at once.
            let max_bytes = scaled(MIN_BYTES_PER_SECOND, timeout, Duration::from_secs(1))
                .saturating_add(self.confirmed_bytes.load(Relaxed));
            let mut queues = BTreeMap::<_, Vec<_>>::new();
            let mut bytes = 0;
            while let Some(placed) = messages.get(next).filter(|_| bytes <= max_bytes) {
                queues.entry(&placed.queue).or_default().push(next);
                bytes += batch::size_bound(&placed.message);
                next += 1;
            }
            let began = Instant::now();
            join_all(queues.values().map(|indexes| list.send_to_queue(indexes))).await;
            let is_stored = next <= list.limit();
            let confirmed = if is_stored { scaled(bytes, timeout / 4, began.elapsed()) } else { 0 };
            // Buffers on the way make a small round look faster than the link is.
            self.confirmed_bytes.store(confirmed.min(max_bytes.saturating_mul(MAX_GROWTH)), Relaxed);
        }
    }

    /// Whether sending the message again would fail too, until someone changes a setting.
    #[must_use]
    pub fn is_permanent(error: &SendError) -> bool {
        match error.kind() {
            SendErrorKind::InvalidMessage(_) | SendErrorKind::Unsupported(_) => true,
            SendErrorKind::Answer { code, remark } => {
                matches!(StatusClass::of(*code, remark), StatusClass::Rejected | StatusClass::Disabled)
            }
            SendErrorKind::Transport(error) => {
                error.kind().is_permanent()
                    || matches!(
                        error.kind(),
                        TransportErrorKind::TooLarge(_) | TransportErrorKind::InvalidRequest(_)
                    )
            }
            _ => false,
        }
    }
}

/// One call of [`OrderedSender::send`]. One task polls all its queues, so the atomics need no ordering.
struct Sending<'a> {
    producer: &'a ProducerState,
    keys_optional: &'a Mutex<BTreeSet<Arc<str>>>,
    messages: &'a [PlacedMessage],
    stop: &'a CancellationToken,
    ended: &'a (dyn Fn(usize, Result<SendReceipt, SendError>) + Sync),
    /// The index after the last message that was tried.
    tried: AtomicUsize,
    /// The index of the first failed message, or else the number of messages.
    limit: AtomicUsize,
}

impl Sending<'_> {
    /// The index from which no message may be sent.
    fn limit(&self) -> usize {
        let limit = self.limit.load(Relaxed);
        if self.stop.is_cancelled() { limit.min(self.tried.load(Relaxed)) } else { limit }
    }

    /// Sends the messages at `indexes`, which have the same queue, one request after the other.
    async fn send_to_queue(&self, mut indexes: &[usize]) {
        // The messages before this index were in a rejected batch. Alone they may succeed, as with a proxy
        // that wants one key in a request, or else they show which one is at fault.
        let mut alone_until = 0;
        loop {
            let limit = self.limit();
            indexes = &indexes[..indexes.partition_point(|index| *index < limit)];
            let Some(&first) = indexes.first() else { return };
            let count = if first < alone_until { 1 } else { self.count_sharing(indexes) };
            let (request, rest) = indexes.split_at(count);
            let after_last = request[count - 1] + 1;
            self.tried.fetch_max(after_last, Relaxed);
            let placed = &self.messages[first];
            if count == 1 {
                let outcome = boxed(self.send_alone(placed)).await;
                if outcome.is_ok() && placed.message.keys().is_empty() {
                    self.keys_optional.lock().insert(Arc::clone(placed.queue.shared_broker()));
                }
                self.end(first, outcome);
                indexes = rest;
                continue;
            }
            let end = boxed(self.send_together(request)).await;
            if let Some(bytes) = end.result.as_ref().err().and_then(SendError::smaller_batch) {
                self.producer.batcher.size_limit.lower(bytes, self.producer.member.group());
            } else if end.is_rejected() {
                alone_until = after_last;
            } else {
                self.end_all(request, &end);
                indexes = rest;
            }
        }
    }

    /// How many of the messages at `indexes` go into the next request. At least one.
    fn count_sharing(&self, indexes: &[usize]) -> usize {
        let ProducerState { batcher, settings, .. } = self.producer;
        let keys_optional = self.keys_optional.lock().contains(self.messages[indexes[0]].queue.broker());
        let mut bytes = 0;
        let fits = |index: &&usize| {
            let message = &self.messages[**index].message;
            bytes += batch::size_bound(message);
            bytes <= batcher.max_bytes()
                && may_share(self.producer, message)
                && (keys_optional || !message.keys().is_empty())
                && message.check_content(settings.max_message_size).is_ok()
        };
        indexes.iter().take(batcher.limits.max_messages).take_while(fits).count().max(1)
    }

    async fn send_together(&self, indexes: &[usize]) -> BatchEnd {
        let began = Instant::now();
        let keys = self.producer.keys.several(indexes.len(), began);
        let batch = batch::encode(indexes.iter().map(|index| &self.messages[*index].message), &keys);
        let spec = self.spec(batch, &self.messages[indexes[0]].queue, MessageKind::Batch);
        let spec = SendSpec { message_id: keys[0], ..spec };
        let mut history = History::new(&spec);
        let result = execute(&spec, &mut history, &mut Retries::new(spec.attempts)).await;
        BatchEnd { result: history.finish(&spec, result), keys, began, left: None }
    }

    async fn send_alone(&self, placed: &PlacedMessage) -> Result<SendReceipt, SendError> {
        let PlacedMessage { message, queue, is_copy } = placed;
        let send = async |message: &Message, kind| {
            let spec = self.spec(message.clone(), queue, kind);
            boxed(confirmed(&spec, &mut History::new(&spec))).await
        };
        if !is_copy {
            return send(message, MessageKind::Single).await;
        }
        if message.body().is_empty() {
            // Version 4 stores an empty body, but version 5 fails on a request without one.
            return send(&message.clone().with_body(EMPTY_ZLIB.into()), MessageKind::ZlibCopy).await;
        }
        let mut refusal = None;
        if message.body().len() <= self.producer.settings.max_message_size {
            match send(message, MessageKind::Copy).await {
                // Brokers refuse a body that exceeds their own limit with this status.
                Err(error)
                    if matches!(error.kind(), SendErrorKind::Answer { code: code::MESSAGE_ILLEGAL, .. }) =>
                {
                    refusal = Some(error);
                }
                ended => return ended,
            }
        }
        let body = message.body().clone();
        let compressing =
            spawn_blocking(&Handle::current(), move || compress(&body, CompressionFormat::Zlib));
        match (joined(compressing.await).flatten(), refusal) {
            (Some(body), _) => send(&message.clone().with_body(body.into()), MessageKind::ZlibCopy).await,
            (None, Some(refusal)) => Err(refusal),
            (None, None) => send(message, MessageKind::Copy).await,
        }
    }

    fn spec(&self, message: Message, queue: &MessageQueue, kind: MessageKind) -> SendSpec<'_> {
        let options = SendOptions::default().with_queue(queue.clone());
        // As for submitted messages, this makes the send keep its place under overload.
        SendSpec { kind, in_progress: None, ..SendSpec::new(self.producer, message, options) }
    }

    fn end_all(&self, indexes: &[usize], end: &BatchEnd) {
        if let Err(error) = &end.result {
            self.producer.log_failure(error, indexes.len());
        }
        let budget = self.producer.settings.timeout;
        for (position, &index) in indexes.iter().enumerate() {
            let bytes = self.messages[index].message.body().len();
            self.end(index, end.of_message(position, bytes, end.began, budget));
        }
    }

    fn end(&self, index: usize, outcome: Result<SendReceipt, SendError>) {
        if outcome.is_err() {
            self.limit.fetch_min(index, Relaxed);
        }
        (self.ended)(index, outcome);
    }
}

/// The bytes in `time`, at a pace of `bytes` in each `period`.
fn scaled(bytes: usize, time: Duration, period: Duration) -> usize {
    let scaled = (bytes as u128).saturating_mul(time.as_micros()) / period.as_micros().max(1);
    usize::try_from(scaled).unwrap_or(usize::MAX)
}

/// The pace that any link is assumed to have, as for submitted messages.
const MIN_BYTES_PER_SECOND: usize = 32 << 10;
/// The factor by which a round may exceed the one before it.
const MAX_GROWTH: usize = 8;
/// An empty body in the zlib format.
const EMPTY_ZLIB: &[u8] = &[0x78, 0x9c, 0x03, 0, 0, 0, 0, 0x01];
