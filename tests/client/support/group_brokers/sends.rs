//! Handles producers' sends: single messages, batches and replies. Only the length of each body is stored.

use std::{collections::HashMap, sync::LazyLock};

use bytes::{Buf, Bytes};
use rocketmq_client::MessageQueue;
use rocketmq_transport::{Code, Command, Request, Response};

use super::{Brokers, Handling, Record, SEND, SEND_REPLY, SendBacks, header, size, status, text};

/// The property that carries a test's number for a message.
pub(crate) const MESSAGE: &str = "MESSAGE";
pub(super) const CLUSTER: &str = "main";
pub(crate) const REPLY_TOPIC: &str = "main_REPLY_TOPIC";

impl Brokers {
    pub(super) fn store_sent(&mut self, broker: &str, request: &Command) -> Response {
        let queue = MessageQueue::new(text(request, "b"), broker, size(request, "e") as u32);
        let Some(offset) = self.queues.get(&queue).map(|queue| queue.records.len()) else {
            return status(17, "the topic does not exist");
        };
        if self.broker(broker).send_backs == SendBacks::ReadOnly {
            return status(16, "the broker[10.0.0.1] sending message is forbidden");
        }
        let is_batch = text(request, "m") == "true";
        match self.max_message_size.is_some_and(|max| request.body().len() > max) {
            true if is_batch => return status(1, "java.lang.RuntimeException: message body size exceeded"),
            true => return status(13, "the message is illegal"),
            false => {}
        }
        let messages = entries(request);
        for (length, properties) in &messages {
            let record = record(&queue, *length, properties);
            self.custodies.add(record.message, &queue, Handling::Sent);
            if decode_properties(properties).contains_key("TRAN_MSG") {
                return self.begin_transaction(record, properties);
            }
            self.store(record);
        }
        self.receipt(&queue, offset, messages.len())
    }

    /// The response to a send whose `messages` are stored from `offset` on.
    pub(super) fn receipt(&self, queue: &MessageQueue, offset: usize, messages: usize) -> Response {
        let ids = vec![format!("0A00000100002A9F{:016X}", self.log.len()); messages].join(",");
        let fields =
            [("msgId", ids), ("queueId", queue.id().to_string()), ("queueOffset", offset.to_string())];
        Response { header: Box::new(header(fields)), ..status(self.broker(queue.broker()).send_status, "") }
    }

    pub(super) fn pass_reply_on(&self, broker: &str, request: &Command) -> Response {
        let requester = decode_properties(&text(request, "i"))["REPLY_TO_CLIENT"].to_owned();
        let header = &header(REPLY_FIELDS.map(|(name, short)| (name, text(request, short))));
        let push = Request { code: Code(PUSH_REPLY), header, body: request.body_bytes() };
        match self.reply_connections.get(&(broker.to_owned(), requester)) {
            Some(caller) if caller.client.notify(&push) => {
                self.receipt(&MessageQueue::new(REPLY_TOPIC, broker, 0), 0, 1)
            }
            _ => status(1, "push reply message fail, channel of <asker> not found."),
        }
    }
}

/// A body of up to 4 MiB that shares one static buffer.
pub(crate) fn body_of(length: usize) -> Bytes {
    static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; 4 << 20]);
    Bytes::from_static(&ZEROS[..length])
}

/// The property [`MESSAGE`] of each message that a send or a reply carries. Other requests carry none.
pub(crate) fn messages_of(request: &Command) -> Vec<usize> {
    if !matches!(request.code().0, SEND | SEND_REPLY) {
        return Vec::new();
    }
    let number = |properties: &str| decode_properties(properties).get(MESSAGE)?.parse().ok();
    entries(request).iter().filter_map(|(_, properties)| number(properties)).collect()
}

pub(super) fn decode_properties(encoded: &str) -> HashMap<&str, &str> {
    encoded.split('\u{2}').filter_map(|pair| pair.split_once('\u{1}')).collect()
}

fn record(queue: &MessageQueue, length: usize, properties: &str) -> Record {
    let sent = decode_properties(properties);
    let key = sent.get("__SHARDINGKEY").unwrap_or(&sent[MESSAGE]).to_string();
    let of_request = ["CORRELATION_ID", "REPLY_TO_CLIENT"].into_iter();
    // A request does not expire, since a simulation replies to the same one throughout.
    let ttl = sent.get("TTL").map(|_| ("TTL", "999999999999999"));
    let kept =
        of_request.filter_map(|name| Some((name, *sent.get(name)?))).chain(ttl).chain([("CLUSTER", CLUSTER)]);
    Record {
        tag: sent.get("TAGS").map(|tag| tag.to_string()),
        properties: kept.map(|(name, value)| format!("{name}\u{1}{value}\u{2}")).collect(),
        body: body_of(length),
        ..Record::new(sent[MESSAGE].parse().expect("a number"), queue, key)
    }
}

/// The body length and properties of each message in `send`.
fn entries(send: &Command) -> Vec<(usize, String)> {
    if text(send, "m") != "true" {
        return vec![(send.body().len(), text(send, "i"))];
    }
    let mut batch = send.body();
    let mut entries = Vec::new();
    while !batch.is_empty() {
        // The length of the entry, a magic number, a checksum and a flag.
        batch.advance(16);
        let body = batch.get_u32() as usize;
        batch.advance(body);
        let properties = batch.get_u16().into();
        entries.push((body, String::from_utf8_lossy(&batch.copy_to_bytes(properties)).into_owned()));
    }
    entries
}

const PUSH_REPLY: i32 = 326;
/// The fields of a forwarded reply, each paired with its name in the send request.
const REPLY_FIELDS: [(&str, &str); 9] = [
    ("producerGroup", "a"),
    ("topic", "b"),
    ("defaultTopic", "c"),
    ("defaultTopicQueueNums", "d"),
    ("queueId", "e"),
    ("sysFlag", "f"),
    ("bornTimestamp", "g"),
    ("flag", "h"),
    ("properties", "i"),
];
