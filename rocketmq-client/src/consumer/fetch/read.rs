//! Decodes a pull response into buffer entries.

use bytes::Bytes;

use super::{
    buffer::{BufferEntry, EntryContent, Pulled, StoredMessage},
    fetcher::Queue,
};
use crate::{
    consumer::{
        long_poll::MAX_BATCH,
        members::{claims::Claims, conflicts::DisputedMessage},
    },
    message::{
        queue::MessageQueue,
        received::{BufferedMessage, CorruptMessage, CorruptMessageKind, PackedMessage, Storage},
        retry::is_foreign_to_members,
    },
    protocol::consume::pull::PullResponse,
};

/// Decodes the response to a pull from `offset`. Messages that the filter rejects are left out, and so are
/// the retries of another group.
pub(super) fn read(queue: &Queue, body: Bytes, offset: i64, response: &PullResponse) -> Pulled {
    read_until_disputed(queue, body, offset, response, None).0
}

/// Like [`read`], but ends in front of the first message that the filter rejects and one of the `claims`
/// covers. Returns that message too.
pub(super) fn read_until_disputed(
    queue: &Queue,
    body: Bytes,
    offset: i64,
    response: &PullResponse,
    claims: Option<&Claims>,
) -> (Pulled, Option<DisputedMessage>) {
    let settings = &queue.topic().settings;
    let name = &queue.name;
    let bytes = body.len();
    let in_response = match response.offset_delta {
        None => settings.in_response(&body, name),
        // The offsets of a static topic must be translated, which `read_packed` does.
        Some(_) => None,
    };
    let (mut entries, mut next_offset) = match in_response {
        Some(messages) => (
            messages.into_iter().map(|message| BufferEntry::new(message, None)).collect(),
            response.next_offset,
        ),
        None => read_packed(settings.messages(body, name.shared_broker()), name, offset, response),
    };
    let disputed = claims.and_then(|claims| first_disputed(queue, &entries, offset, claims));
    if let Some(message) = &disputed {
        next_offset = message.offset;
        entries.retain(|entry| entry.offset < next_offset);
    }
    let bounds = entries.iter().find_map(stored).zip(entries.iter().rev().find_map(stored));
    let is_foreign = |message: &PackedMessage| {
        let group = || queue.fetcher.client.routes.namespace().qualify(&queue.fetcher.group);
        settings.is_optional && is_foreign_to_members(&message.header, &group())
    };
    entries.retain(|entry| match &entry.content {
        EntryContent::Message(BufferedMessage::Packed(message)) => {
            settings.accepts(message) && !is_foreign(message)
        }
        EntryContent::Message(BufferedMessage::InResponse(_))
        | EntryContent::Unreadable(_)
        | EntryContent::Failure(_) => true,
    });
    if queue.fetcher.settings.is_ordered() {
        let keyed = |entry: BufferEntry| match entry.content {
            EntryContent::Message(message) => {
                queue.fetcher.settings.order.entry(&queue.fetcher.group, message)
            }
            EntryContent::Unreadable(ref error) => BufferEntry {
                key: Some(queue.fetcher.settings.order.key_without_body(error.header())),
                ..entry
            },
            EntryContent::Failure(_) => entry,
        };
        entries = entries.into_iter().map(keyed).collect();
    }
    (Pulled { entries, bytes, next_offset, end: response.max_offset, bounds }, disputed)
}

fn first_disputed(
    queue: &Queue,
    entries: &[BufferEntry],
    from: i64,
    claims: &Claims,
) -> Option<DisputedMessage> {
    // A batch that is stored as one record can begin before the pull's offset.
    entries.iter().filter(|entry| entry.offset >= from).find_map(|entry| {
        // The filter has accepted each message that is still in its response.
        let EntryContent::Message(BufferedMessage::Packed(message)) = &entry.content else { return None };
        let tag = message.header.tag();
        let is_disputed = !queue.topic().settings.accepts(message) && claims.cover(&queue.name, tag);
        is_disputed.then(|| DisputedMessage {
            queue: queue.name.clone(),
            offset: entry.offset,
            tag: tag.map(str::to_owned),
        })
    })
}

fn stored(entry: &BufferEntry) -> Option<StoredMessage> {
    let EntryContent::Message(message) = &entry.content else { return None };
    let (stored_at, store_host) = message.stored();
    Some(StoredMessage { offset: entry.offset, stored_at, store_host })
}

/// Returns the entries and the offset for the next pull.
///
/// A record with an invalid length hides all records after it. The next pull therefore starts at that record,
/// or just after it if it is the first in the response.
fn read_packed(
    messages: impl Iterator<Item = Result<PackedMessage, CorruptMessage>>,
    queue: &MessageQueue,
    offset: i64,
    response: &PullResponse,
) -> (Vec<BufferEntry>, i64) {
    let mut entries = Vec::with_capacity(MAX_BATCH);
    let mut read_to = offset;
    for message in messages {
        match message.and_then(PackedMessage::intact) {
            Ok(mut message) => {
                if let Some(delta) = response.offset_delta {
                    message.header = message.header.located(queue, delta);
                }
                read_to = read_to.max(message.header.queue_offset().saturating_add(1));
                entries.push(BufferEntry::new(BufferedMessage::Packed(message), None));
            }
            Err(error) => {
                let hides_the_rest =
                    error.kind() == CorruptMessageKind::Length && error.queue_offset().is_none();
                if hides_the_rest && read_to > offset {
                    return (entries, read_to);
                }
                // The record's offset may be corrupt too, and must not move the position past other messages.
                // Only a batch record can begin before the position.
                let is_batch = error.header().is_some_and(|it| it.storage() == Storage::BatchRecord);
                let claimed = error
                    .queue_offset()
                    .filter(|_| is_batch)
                    .map(|stored| stored.saturating_add(response.offset_delta.unwrap_or(0)));
                let at = claimed.map_or(read_to, |claimed| claimed.min(read_to));
                read_to = read_to.max(at.saturating_add(1));
                entries.push(BufferEntry {
                    offset: at,
                    key: None,
                    content: EntryContent::Unreadable(Box::new(error)),
                });
                if hides_the_rest {
                    return (entries, read_to);
                }
            }
        }
    }
    (entries, response.next_offset.max(read_to))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{
        received::{DecodeLimits, ReceivedMessage, decode_packed},
        stored::StoredRecord,
    };

    fn read(
        body: Bytes,
        queue: &MessageQueue,
        offset: i64,
        response: &PullResponse,
    ) -> (Vec<ReceivedMessage>, i64) {
        let (entries, next_offset) = read_packed(
            decode_packed(body, queue.shared_broker(), DecodeLimits::default()),
            queue,
            offset,
            response,
        );
        let readable = |entry: BufferEntry| {
            if let EntryContent::Message(message) = entry.content { message.unpack().ok() } else { None }
        };
        (entries.into_iter().filter_map(readable).collect(), next_offset)
    }

    fn record(queue_offset: i64) -> Vec<u8> {
        let host = ([10, 0, 0, 1], 1).into();
        Vec::from(&StoredRecord {
            queue_id: 3,
            flag: 0,
            queue_offset,
            log_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_offset: 0,
            body: "two apples".into(),
            topic: "orders".into(),
            properties: String::new(),
        })
    }

    /// Decodes `records` as the response to a pull from offset 5 with next offset 20. Returns the messages'
    /// offsets and the offset for the next pull.
    fn offsets(records: &[Vec<u8>]) -> (Vec<i64>, i64) {
        let (messages, next_offset) = read(records.concat().into(), &queue(), 5, &response(None));
        (messages.iter().map(ReceivedMessage::queue_offset).collect(), next_offset)
    }

    fn queue() -> MessageQueue {
        MessageQueue::new("orders", "a", 7)
    }

    fn response(offset_delta: Option<i64>) -> PullResponse {
        PullResponse { suggested_broker: 0, next_offset: 20, min_offset: 0, max_offset: 20, offset_delta }
    }

    #[test]
    fn a_message_of_a_static_topic_has_its_place_in_the_topic() {
        let records = [record(5), record(30)].concat().into();
        let (messages, next_offset) = read(records, &queue(), 1_005, &response(Some(1_000)));
        let places: Vec<_> =
            messages.iter().map(|message| (message.queue(), message.queue_offset())).collect();
        assert_eq!(places, [(&queue(), 1_005), (&queue(), 1_030)]);
        assert_eq!(next_offset, 1_031);
    }

    #[test]
    fn a_message_that_cannot_be_read_hides_no_other() {
        let mut magic = record(6);
        let mut body = record(7);
        magic[4] = 0;
        body[90] ^= 1;
        // Corrupt the record's offset too.
        body[24] = 1;
        assert_eq!(offsets(&[record(5), magic, body, record(9)]), (vec![5, 9], 20));
    }

    #[test]
    fn messages_behind_an_impossible_length_are_pulled_again_without_it() {
        let mut length = record(7);
        length[0] = 0xFF;
        assert_eq!(offsets(&[record(5), length.clone(), record(8)]), (vec![5], 6));
        assert_eq!(offsets(&[length, record(8)]), (vec![], 6), "one offset is skipped at a time");
    }
}
