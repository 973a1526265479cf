//! Several messages in one body (`MessageDecoder.encodeMessages`).

use bytes::{BufMut, BytesMut};
use tokio::time::Instant;

use crate::message::{Message, MessageError, UniqueKey, UniqueKeys, properties, queue::RETRY_PREFIX};

/// A batch as it is sent.
pub(crate) struct EncodedBatch {
    /// The topic and the sharding key of the batch, and the entries as its body.
    pub(crate) message: Message,
    /// The unique key of each message.
    pub(crate) keys: Vec<UniqueKey>,
}

/// What selects the queue of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueBy {
    /// The sharding key, which all messages must therefore share.
    Key,
    Caller,
}

impl EncodedBatch {
    /// Encodes `messages` and gives each a unique key.
    ///
    /// # Errors
    ///
    /// There is no message, one is invalid, or one cannot be part of the same batch as the first.
    pub(crate) fn new(
        messages: &[Message],
        keys: &UniqueKeys,
        max_size: usize,
        queue_by: QueueBy,
    ) -> Result<Self, MessageError> {
        let first = messages.first().ok_or(MessageError::BatchEmpty)?;
        for (index, message) in messages.iter().enumerate() {
            check(first, index, message, max_size, queue_by)?;
        }
        let keys = keys.several(messages.len(), Instant::now());
        Ok(Self { message: encode(messages.iter(), &keys), keys })
    }
}

/// Encodes one or more valid messages of a topic, with the unique `keys`.
///
/// The batch has a sharding key only if all messages share it, because 4.x brokers append it to each message,
/// where it replaces the message's own. The same holds for the transfer flag, which a proxy looks for there.
pub(crate) fn encode<'m>(
    mut messages: impl Iterator<Item = &'m Message> + Clone,
    keys: &[UniqueKey],
) -> Message {
    let mut body = BytesMut::with_capacity(messages.clone().map(size_bound).sum());
    for (message, key) in messages.clone().zip(keys) {
        let properties = message.encode_properties(key);
        put_entry(&mut body, message, properties.as_deref().unwrap_or_else(|| key.as_property()));
    }
    let first = messages.next().expect("a batch has a message");
    let mut batch = Message::new(first.shared_topic().clone(), body.freeze());
    for name in [properties::SHARDING_KEY, properties::TRANSFER_FLAG] {
        if let Some(value) = first.property(name)
            && messages.clone().all(|other| other.property(name) == Some(value))
        {
            batch.put_property(name.into(), value.into());
        }
    }
    batch
}

/// The `encoded` properties of a batch itself, without its unique key.
///
/// With a key, a topic with `queue.type=BatchCQ` stores the batch as one record, whose messages no filter or
/// query of the broker sees. Version 4 appends the key to each message, where it replaces the message's own.
#[inline(never)]
pub(crate) fn header_properties(encoded: &str, key: &UniqueKey) -> String {
    encoded.replacen(key.as_property(), "", 1)
}

/// Checks message `index` of a batch with `first`.
pub(crate) fn check(
    first: &Message,
    index: usize,
    message: &Message,
    max_size: usize,
    queue_by: QueueBy,
) -> Result<(), MessageError> {
    let invalid = |reason| MessageError::BatchMessage { index, reason: Box::new(reason) };
    message.check_content(max_size).map_err(invalid)?;
    difference(first, message, queue_by).map_or(Ok(()), |reason| Err(MessageError::Batch { index, reason }))
}

/// An upper bound of the size of `message` in a batch, in bytes.
pub(crate) fn size_bound(message: &Message) -> usize {
    FIXED_LENGTH + message.body().len() + message.properties_bound()
}

/// Why `message` cannot be in a batch with `first`.
fn difference(first: &Message, message: &Message, queue_by: QueueBy) -> Option<&'static str> {
    if message.topic() != first.topic() {
        return Some("its topic differs from the first message's");
    }
    if message.topic().starts_with(RETRY_PREFIX) {
        return Some("brokers refuse batches for retry topics");
    }
    if queue_by == QueueBy::Key && message.sharding_key() != first.sharding_key() {
        return Some("its sharding key differs from the first message's, and no queue is given");
    }
    match message.dispatch_property() {
        Some(properties::PRIORITY) => Some("it has a priority"),
        Some(properties::LITE_TOPIC) => Some("it has a lite topic"),
        Some(properties::LIGHT_QUEUES) => Some("it has light message queues"),
        other => other.or_else(|| message.delay_property()).map(|_| "it has a delay"),
    }
}

/// Appends an entry. Its length field counts itself; magic and checksum are not used.
fn put_entry(body: &mut BytesMut, message: &Message, properties: &str) {
    let length = FIXED_LENGTH + message.body().len() + properties.len();
    body.put_u32(u32::try_from(length).expect("a valid message is shorter than 4 GiB"));
    body.put_u64(0);
    body.put_i32(message.flag());
    body.put_u32(u32::try_from(message.body().len()).expect("a valid message is shorter than 4 GiB"));
    body.put_slice(message.body());
    body.put_u16(u16::try_from(properties.len()).expect("valid properties are shorter than 32 KiB"));
    body.put_slice(properties.as_bytes());
}

const FIXED_LENGTH: usize = 22;

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, time::Duration};

    use super::*;
    use crate::message::{
        Delay,
        stored::{BatchEntry, RecordSlices},
    };

    fn encode(messages: &[Message]) -> Result<EncodedBatch, MessageError> {
        let keys = UniqueKeys::new(Ipv4Addr::LOCALHOST.into(), 0, Duration::ZERO);
        EncodedBatch::new(messages, &keys, 4 << 20, QueueBy::Key)
    }

    #[test]
    fn the_messages_of_a_batch_read_as_they_were_written() {
        let messages = [Message::new("t", "hello"), Message::new("t", "wd").with_flag(9).with_tag("x")];
        let batch = encode(&messages).unwrap();
        let entries = RecordSlices::new(batch.message.body().clone());
        let entries: Vec<_> = entries.map(|entry| BatchEntry::decode(entry.unwrap()).unwrap()).collect();
        assert_eq!(entries.len(), 2);
        for ((entry, message), key) in entries.iter().zip(&messages).zip(&batch.keys) {
            assert_eq!((&entry.body, entry.flag), (message.body(), message.flag()));
            assert!(entry.properties.starts_with(key.as_property()), "{}", entry.properties);
        }
    }

    #[test]
    fn messages_that_cannot_share_a_batch_are_named_with_the_reason() {
        let first = || Message::new("t", "a");
        let keyed = first().with_sharding_key("k").unwrap();
        let delayed = first().with_delay(Delay::Level(1));
        for (second, reason) in
            [(Message::new("u", "a"), "topic"), (keyed, "sharding key"), (delayed, "delay")]
        {
            let error = encode(&[first(), second]).err().unwrap();
            assert!(matches!(error, MessageError::Batch { index: 1, .. }), "{error}");
            assert!(error.to_string().contains(reason), "{error}");
        }
        let error = encode(&[Message::new("%RETRY%g", "a")]).err().unwrap();
        assert!(error.to_string().contains("message 0") && error.to_string().contains("retry"), "{error}");
        assert_eq!(encode(&[]).err(), Some(MessageError::BatchEmpty));
    }
}
