//! The requests for a list of messages that the producer may divide as it needs.
//!
//! Every such sender makes its requests with [`describe`] and [`request`], which learn the brokers' limits.
//! The tasks of automatic batches call them through `request.rs`, because each of their messages has its own
//! deadline. A caller that holds the whole list uses a [`ListSender`].

use rocketmq_transport::{Stage, StageClock};
use tokio::time::Instant;

use crate::{
    message::{Message, UniqueKey, compression::CompressionFormat, queue::MessageQueue},
    producer::{
        outcome::attempts::Attempts,
        policy::options::SendOptions,
        send::{
            execute::execute,
            history::History,
            retries::Retries,
            spec::{Divisibility, MessageKind, SendSpec},
        },
        state::{ProducerState, batch::BatchEnd, keyless::is_keyless},
    },
    protocol::produce::batch,
    runtime::futures::boxed,
};

/// Sends a list in its order, one request after the other.
pub(crate) struct ListSender<'p> {
    producer: &'p ProducerState,
    pub(crate) options: SendOptions,
    /// These three apply to each request, as the fields of [`SendSpec`] with the same names.
    pub(crate) is_ordered: bool,
    pub(crate) is_checked: bool,
    pub(crate) compressed: Option<CompressionFormat>,
    /// The queue that the next request tries first.
    first_queue: Option<MessageQueue>,
    /// The ids of the next messages, if a request that was divided afterwards may have stored them.
    unknown: Vec<UniqueKey>,
}

impl<'p> ListSender<'p> {
    pub(crate) const fn new(producer: &'p ProducerState, options: SendOptions) -> Self {
        Self {
            producer,
            options,
            is_ordered: false,
            is_checked: false,
            compressed: None,
            first_queue: None,
            unknown: Vec::new(),
        }
    }

    /// Sends as many of the leading `messages` as one request may carry, and at least one. The result has a
    /// key for each. The next call must begin with the following message.
    ///
    /// Also returns how many more would have fitted into the request, if it was only the head of a division.
    /// Several messages must be valid parts of a batch. A failure is not logged.
    pub(crate) async fn send(&mut self, messages: &[&Message], max_bytes: usize) -> (BatchEnd, usize) {
        let (mut count, mut held_back) = (messages.len(), 0);
        loop {
            // Concurrent sends can lower the size limit at any time.
            count = count_fitting(&messages[..count], max_bytes.min(self.producer.batcher.size_limit.get()));
            let mut end = self.request(&messages[..count]).await;
            if let Some(division) = end.division.take() {
                if end.may_be_stored() && end.keys.len() > self.unknown.len() {
                    self.unknown = end.keys;
                }
                let head = division.head_len(messages[..count].iter().copied());
                (count, held_back) = (head, held_back + count - head);
                self.first_queue = Some(division.queue);
            } else if !end.is_too_large() {
                self.unknown.drain(..count.min(self.unknown.len()));
                // The rest follows its head, since the picked broker may store nothing at all.
                let stored = end.result.as_ref().ok().filter(|_| held_back > 0);
                self.first_queue = stored.map(|receipt| receipt.queue().clone());
                return (end, held_back);
            }
        }
    }

    async fn request(&mut self, messages: &[&Message]) -> BatchEnd {
        let began = Instant::now();
        let mut ids = self.producer.keys.several(messages.len(), began);
        // A resent message keeps its id, so that consumers can recognise a duplicate.
        ids.iter_mut().zip(&self.unknown).for_each(|(id, earlier)| *id = *earlier);
        let spec = SendSpec {
            is_ordered: self.is_ordered,
            is_checked: self.is_checked,
            compressed: self.compressed,
            ..describe(self.producer, messages.iter().copied(), &ids, self.options.clone())
        };
        let spec = spec.starting_at(self.first_queue.as_ref());
        let attempts = if self.unknown.is_empty() { Attempts::default() } else { Attempts::interrupted() };
        let mut history = History::continued(&spec, StageClock::start(Stage::Route, began), attempts);
        let end = request(&spec, &mut history, &mut Retries::new(spec.attempts), began).await;
        BatchEnd { keys: ids, ..end }
    }
}

/// Describes the request for one or more `messages`, which have these `ids`.
pub(super) fn describe<'p, 'm>(
    producer: &'p ProducerState,
    mut messages: impl Iterator<Item = &'m Message> + Clone,
    ids: &[UniqueKey],
    options: SendOptions,
) -> SendSpec<'p> {
    let (kind, divisibility, message) = if ids.len() == 1 {
        (MessageKind::Single, Divisibility::Whole, messages.next().expect("each id has a message").clone())
    } else {
        let has_keyless = messages.clone().any(is_keyless);
        let divisibility = if has_keyless { Divisibility::WithKeyless } else { Divisibility::Divisible };
        (MessageKind::Batch, divisibility, batch::encode(messages, ids))
    };
    // Use the first message's id, because brokers index the ids of the messages in a batch.
    SendSpec { kind, divisibility, message_id: ids[0], ..SendSpec::new(producer, message, options) }
}

/// Makes the request of `spec` with its retries, and records what it shows about the brokers. The caller adds
/// the keys to the result, and logs a failure unless it resends the messages.
pub(super) async fn request(
    spec: &SendSpec<'_>,
    history: &mut History,
    retries: &mut Retries,
    began: Instant,
) -> BatchEnd {
    let producer = spec.producer;
    let result = boxed(execute(spec, history, retries)).await;
    let result = history.finish(spec, result);
    let division = retries.take_division();
    if spec.kind == MessageKind::Single {
        producer.keyless.record(&spec.message, &result);
    } else if let Err(error) = &result
        && let Some(bytes) = error.smaller_batch()
    {
        producer.batcher.size_limit.lower(bytes, producer.member.group());
    }
    BatchEnd { keys: Vec::new(), began, result, division, left: None }
}

/// Counts the leading `messages` that fit into `max_bytes`. Returns at least 1, so that an oversized message
/// is sent alone.
fn count_fitting(messages: &[&Message], max_bytes: usize) -> usize {
    let mut bytes = 0;
    let fits = |message: &&&Message| {
        bytes += batch::size_bound(message);
        bytes <= max_bytes
    };
    messages.iter().take_while(fits).count().max(1)
}
