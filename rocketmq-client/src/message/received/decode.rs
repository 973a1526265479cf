//! Decoding a response body into messages.

use std::{
    mem,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;

use super::{
    corrupt::CorruptMessage,
    message::{BATCH, Content, ReceivedMessage},
    packed::{CompressedBatch, CompressedBody, PackedBody, PackedMessage, release_shared},
};
use crate::message::{
    compression::COMPRESSED,
    properties::{POP_CK, RETRY_TOPIC},
    queue::{MessageQueue, RETRY_PREFIX},
    stored::{BatchEntry, RecordError, RecordPosition, RecordSlices, StoredRecord},
};

/// Limits the memory that messages take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DecodeLimits {
    /// The maximum length of a body, or of a batch, after its decompression. Default 32 MiB.
    pub(crate) max_body_bytes: usize,
    /// Whether a message keeps its compressed body beside the decompressed one. Default false.
    pub(crate) keeps_stored_body: bool,
}

impl Default for DecodeLimits {
    fn default() -> Self {
        Self { max_body_bytes: 32 << 20, keeps_stored_body: false }
    }
}

/// Decodes the messages in a response `body` from `broker`, in order. Batch records are split into their
/// messages.
///
/// Messages are decoded and allocated lazily. A corrupt message yields an error and does not affect the
/// others, unless its length is corrupt: then the rest of the response or batch cannot be found.
pub(crate) fn decode(
    body: Bytes,
    broker: &Arc<str>,
    limits: DecodeLimits,
) -> impl Iterator<Item = Result<ReceivedMessage, CorruptMessage>> + use<> {
    decode_packed(body, broker, limits).map(|message| message?.unpack())
}

/// As [`decode`], but bodies stay compressed. For messages that wait in a buffer.
pub(crate) fn decode_packed(body: Bytes, broker: &Arc<str>, limits: DecodeLimits) -> ReceivedMessages {
    ReceivedMessages {
        response_len: body.len(),
        records: RecordSlices::new(body),
        broker: Arc::clone(broker),
        limits,
        queue: None,
        batch: None,
    }
}

/// Decodes a message that `broker` pushed in its own frame, rather than in the storage format.
pub(crate) fn decode_single(
    record: StoredRecord,
    broker: &Arc<str>,
    limits: DecodeLimits,
) -> Result<ReceivedMessage, CorruptMessage> {
    let mut messages = decode_packed(Bytes::new(), broker, limits);
    messages.response_len = record.body.len();
    let message = messages.read(record).map_err(CorruptMessage::without_position)?;
    let message = message.ok_or_else(|| CorruptMessage::new(broker, None, RecordError::CutShort.into()))?;
    message.unpack().map_err(CorruptMessage::without_position)
}

/// The messages of a response.
pub(crate) struct ReceivedMessages {
    records: RecordSlices,
    response_len: usize,
    broker: Arc<str>,
    limits: DecodeLimits,
    /// The queue of the last record. The next one is usually of the same topic, and shares its names.
    queue: Option<MessageQueue>,
    batch: Option<Batch>,
}

/// The messages of a record that have not been read yet.
struct Batch {
    entries: RecordSlices,
    /// The length of the memory that the entries share.
    shared_len: usize,
    compressed: Option<Arc<CompressedBatch>>,
    /// The length of the entries that were read.
    read_len: usize,
    /// What all messages have in common, with the queue offset of the next one.
    next: Content,
}

impl Iterator for ReceivedMessages {
    type Item = Result<PackedMessage, CorruptMessage>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(next) = self.batch.as_mut().and_then(Batch::next) {
                return Some(next);
            }
            self.batch = None;
            let message = match self.records.next()? {
                Ok(record) => self.check_and_read(&record),
                Err(error) => Err(CorruptMessage::new(&self.broker, None, error.into())),
            };
            if let Some(message) = message.transpose() {
                return Some(message);
            }
        }
    }
}

impl ReceivedMessages {
    fn check_and_read(&mut self, bytes: &Bytes) -> Result<Option<PackedMessage>, CorruptMessage> {
        let record = StoredRecord::decode(bytes).map_err(|error| {
            // An error that hides other records has no position.
            let position = RecordPosition::read(bytes).filter(|_| error != RecordError::Overlap);
            CorruptMessage::new(&self.broker, position, error.into())
        })?;
        match record.check(bytes) {
            Ok(()) => self.read(record),
            Err(error) => {
                let body = release_shared(record.body.clone(), self.response_len);
                let sys_flag = record.sys_flag;
                let header = ReceivedMessage::new(self.content(record)).with_stored_body(body, sys_flag);
                Err(CorruptMessage::of(header, error.into()))
            }
        }
    }

    /// Returns the message of a record. `None` if it is a batch, which is now in `self.batch`.
    fn read(&mut self, mut record: StoredRecord) -> Result<Option<PackedMessage>, CorruptMessage> {
        let body = mem::take(&mut record.body);
        let sys_flag = record.sys_flag;
        let content = self.content(record);
        let compressed = (sys_flag & COMPRESSED != 0).then(|| CompressedBody {
            stored: release_shared(body.clone(), self.response_len),
            sys_flag,
            max_bytes: self.limits.max_body_bytes,
            is_kept: self.limits.keeps_stored_body,
        });
        if sys_flag & BATCH != BATCH {
            let (body, packed) = match compressed {
                Some(compressed) => (Bytes::new(), PackedBody::Compressed(Box::new(compressed))),
                None => (release_shared(body, self.response_len), PackedBody::Plain),
            };
            return Ok(Some(PackedMessage {
                header: ReceivedMessage::new(Content { body, ..content }),
                body: packed,
            }));
        }
        // The messages' properties are inside the body, so a batch is decompressed twice: now, and again on
        // delivery.
        let corrupt = |cause| CorruptMessage::of(ReceivedMessage::new(content.clone()), cause);
        let entries = compressed.as_ref().map_or(Ok(body), CompressedBody::decompress);
        let entries = entries.map_err(|error| corrupt(error.into()))?;
        if entries.is_empty() {
            return Err(corrupt(RecordError::CutShort.into()));
        }
        if RecordSlices::new(entries.clone()).nth(BatchEntry::MAX_COUNT).is_some() {
            return Err(corrupt(RecordError::TooManyEntries(BatchEntry::MAX_COUNT).into()));
        }
        let shared = |body| CompressedBatch { body, original_len: entries.len(), original: OnceLock::new() };
        self.batch = Some(Batch {
            compressed: compressed.map(shared).map(Arc::new),
            entries: RecordSlices::new(entries),
            shared_len: self.response_len,
            read_len: 0,
            next: Content { properties: String::new(), ..content },
        });
        Ok(None)
    }

    /// Everything but the body.
    fn content(&mut self, mut record: StoredRecord) -> Content {
        let is_retry = record.topic.starts_with(RETRY_PREFIX);
        let original_topic = is_retry.then(|| record.property(RETRY_TOPIC).map(Arc::from)).flatten();
        let check_point = record.property(POP_CK).map(Arc::from);
        let queue = self.queue(mem::take(&mut record.topic), record.queue_id);
        let properties = mem::take(&mut record.properties);
        Content { original_topic, check_point, ..Content::new(&record, queue, properties, Bytes::new()) }
    }

    fn queue(&mut self, topic: String, id: u32) -> MessageQueue {
        let queue = match self.queue.take() {
            Some(queue) if queue.topic() == topic => queue.with_id(id),
            _ => MessageQueue::new(topic, Arc::clone(&self.broker), id),
        };
        self.queue.insert(queue).clone()
    }
}

impl Batch {
    fn next(&mut self) -> Option<Result<PackedMessage, CorruptMessage>> {
        let body_at = self.read_len + BatchEntry::BODY_AT;
        let entry = self.entries.next()?.inspect(|entry| self.read_len += entry.len());
        let message = match entry.and_then(BatchEntry::decode) {
            Ok(BatchEntry { flag, body, properties }) => {
                let (body, packed) = match self.compressed.clone() {
                    Some(batch) => (Bytes::new(), PackedBody::InBatch(batch, body_at..body_at + body.len())),
                    None => (release_shared(body, self.shared_len), PackedBody::Plain),
                };
                let header = ReceivedMessage::new(Content { flag, body, properties, ..self.next.clone() });
                Ok(PackedMessage { header, body: packed })
            }
            Err(error) => Err(CorruptMessage::of(ReceivedMessage::new(self.next.clone()), error.into())),
        };
        self.next.queue_offset = self.next.queue_offset.saturating_add(1);
        Some(message)
    }
}
