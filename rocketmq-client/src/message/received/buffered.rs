//! Lazy decoding: messages stay in their response's buffer until they are delivered.
//!
//! If the receiving task allocates each message itself, it reuses the memory of the previous message. That is
//! much cheaper than allocating a whole response's messages at once and freeing them on another thread.

use std::{fmt, net::SocketAddr, sync::Arc, time::SystemTime};

use bytes::Bytes;

use super::{
    corrupt::CorruptMessage,
    message::{BATCH, Content, ReceivedMessage, time},
    packed::PackedMessage,
};
use crate::message::{
    compression::COMPRESSED,
    queue::{MessageQueue, RETRY_PREFIX},
    stored::{BorrowedRecord, first_record, lossy_text},
};

/// A pulled message in a buffer.
#[derive(Debug)]
pub(crate) enum BufferedMessage {
    Packed(PackedMessage),
    /// A message that is not decoded yet. A response's messages must leave the buffer in order, because the
    /// whole response's memory is charged to the last one.
    InResponse(CheckedRecord),
}

/// An intact record with one message that is not compressed.
pub(crate) struct CheckedRecord {
    response: Arc<Response>,
    /// Its position in the body of the response.
    start: usize,
    queue_offset: i64,
    is_last: bool,
}

struct Response {
    body: Bytes,
    queue: MessageQueue,
}

impl BufferedMessage {
    /// Splits `body`, a pull response for `queue`, into messages. `stored_topic` is the topic's name on the
    /// broker.
    ///
    /// Returns `None` if [`decode_packed`](super::decode_packed) must decode them instead: there are too few,
    /// or a record is corrupt, compressed, a batch, a retry, out of place, or has encoded properties that
    /// `accepts` rejects.
    pub(crate) fn in_response(
        body: &Bytes,
        queue: &MessageQueue,
        stored_topic: &str,
        accepts: impl Fn(&[u8]) -> bool,
    ) -> Option<Vec<Self>> {
        if stored_topic.starts_with(RETRY_PREFIX) {
            return None;
        }
        let mut messages = Vec::with_capacity(count_records(body).filter(|count| *count >= MIN_RECORDS)?);
        let response = Arc::new(Response { body: body.clone(), queue: queue.clone() });
        let mut start = 0;
        let mut previous = None;
        while start < body.len() {
            let bytes = first_record(&body[start..]).ok()?;
            let record = BorrowedRecord::parse(bytes).ok()?;
            let is_plain = record.sys_flag & (COMPRESSED | BATCH) == 0
                && (record.topic, record.queue_id) == (stored_topic.as_bytes(), queue.id())
                && previous.replace(record.queue_offset) < Some(record.queue_offset);
            if !is_plain || !accepts(record.properties) || record.check(bytes).is_err() {
                return None;
            }
            messages.push(Self::InResponse(CheckedRecord {
                response: Arc::clone(&response),
                start,
                queue_offset: record.queue_offset,
                is_last: start + bytes.len() == body.len(),
            }));
            start += bytes.len();
        }
        Some(messages)
    }

    pub(crate) fn queue_offset(&self) -> i64 {
        match self {
            Self::Packed(message) => message.header.queue_offset(),
            Self::InResponse(record) => record.queue_offset,
        }
    }

    /// When and by which server the message was stored.
    pub(crate) fn stored(&self) -> (SystemTime, SocketAddr) {
        match self {
            Self::Packed(message) => {
                (message.header.stored_at(), message.header.offset_message_id().store_host)
            }
            Self::InResponse(record) => {
                let record = record.parse();
                (time(record.store_timestamp), record.store_host)
            }
        }
    }

    /// The bytes that become free when it leaves the buffer.
    pub(crate) fn stored_len(&self) -> usize {
        match self {
            Self::Packed(message) => message.stored_len(),
            // A frame keeps up to twice its length allocated.
            Self::InResponse(record) if record.is_last => 2 * record.response.body.len(),
            Self::InResponse(_) => 0,
        }
    }

    /// Decodes the message, so that it no longer refers to the response.
    pub(crate) fn into_packed(self) -> PackedMessage {
        match self {
            Self::Packed(message) => message,
            Self::InResponse(record) => record.message().into(),
        }
    }

    /// Returns the message with its body decompressed.
    pub(crate) fn unpack(self) -> Result<ReceivedMessage, CorruptMessage> {
        match self {
            Self::Packed(message) => message.unpack(),
            Self::InResponse(record) => Ok(record.message()),
        }
    }
}

impl From<ReceivedMessage> for BufferedMessage {
    fn from(message: ReceivedMessage) -> Self {
        Self::Packed(message.into())
    }
}

impl CheckedRecord {
    fn message(&self) -> ReceivedMessage {
        let record = self.parse();
        let properties = lossy_text(record.properties).into_owned();
        let body = Bytes::copy_from_slice(record.body);
        ReceivedMessage::new(Content::new(&record, self.response.queue.clone(), properties, body))
    }

    fn parse(&self) -> BorrowedRecord<'_> {
        let bytes = first_record(&self.response.body[self.start..]);
        bytes.and_then(BorrowedRecord::parse).expect("it was parsed when it arrived")
    }
}

impl fmt::Debug for CheckedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckedRecord").field("queue_offset", &self.queue_offset).finish_non_exhaustive()
    }
}

/// Returns `None` if a record's length is invalid.
fn count_records(mut body: &[u8]) -> Option<usize> {
    let mut count = 0;
    while !body.is_empty() {
        body = &body[first_record(body).ok()?.len()..];
        count += 1;
    }
    Some(count)
}

/// Fewer messages gain nothing from staying in their response.
const MIN_RECORDS: usize = 4;
