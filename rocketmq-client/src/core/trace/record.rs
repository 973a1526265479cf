//! The records of a trace topic (`TraceDataEncoder`): fields with U+0001 between them, and U+0002 after the
//! last one.

use std::{
    fmt::{Display, Write},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rocketmq_transport::Peer;

use crate::{
    message::{Message, properties, received::ReceivedMessage},
    protocol::produce::{
        end_transaction::EndTransaction,
        send::{DEFAULT_REGION, SendStatus},
    },
    runtime::system::{random_id, wall_clock},
};

/// A record, with the id and the keys of its message, by which it is found.
#[derive(Debug)]
pub(crate) struct TraceRecord {
    pub(super) text: String,
    pub(super) keys: Vec<String>,
}

/// A message that a broker has stored (`Pub`).
#[derive(Debug)]
pub(crate) struct SendTrace<'a> {
    /// The region of the broker.
    pub(crate) region: &'a str,
    pub(crate) group: &'a str,
    pub(crate) message: &'a Message,
    pub(crate) is_half: bool,
    pub(crate) message_id: &'a str,
    pub(crate) offset_message_id: &'a str,
    pub(crate) broker: &'a Peer,
    /// The duration of the request.
    pub(crate) elapsed: Duration,
    pub(crate) status: SendStatus,
}

/// The end of a transaction (`EndTransaction`).
#[derive(Debug)]
pub(crate) struct TransactionTrace<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) tag: Option<&'a str>,
    pub(crate) keys: Vec<&'a str>,
    pub(crate) broker: &'a Peer,
    pub(crate) end: &'a EndTransaction<'a>,
}

/// A message that is processed (`SubBefore` and `SubAfter`).
#[derive(Debug)]
pub(super) struct ProcessingTrace {
    group: Arc<str>,
    message: ReceivedMessage,
    /// The id that links the two records.
    id: String,
    began: SystemTime,
}

impl From<SendTrace<'_>> for TraceRecord {
    fn from(sent: SendTrace<'_>) -> Self {
        let message = sent.message;
        let kind = match message.delay_property() {
            _ if sent.is_half => HALF_MESSAGE,
            Some(_) => DELAYED_MESSAGE,
            None if message.property(properties::START_DELIVER_TIME).is_some() => DELAYED_MESSAGE,
            None => NORMAL_MESSAGE,
        };
        let keys: Vec<_> = message.keys().iter().map(String::as_str).collect();
        let text = encode([
            &"Pub",
            &(millis(wall_clock()) - sent.elapsed.as_millis()),
            &sent.region,
            &sent.group,
            &message.topic(),
            &sent.message_id,
            &message.tag().unwrap_or(NULL),
            &joined(&keys),
            &sent.broker,
            &message.body().len(),
            &sent.elapsed.as_millis(),
            &kind,
            &sent.offset_message_id,
            &(sent.status == SendStatus::Stored),
        ]);
        Self { text, keys: with_id(sent.message_id, &keys) }
    }
}

impl From<TransactionTrace<'_>> for TraceRecord {
    fn from(TransactionTrace { group, topic, tag, keys, broker, end }: TransactionTrace<'_>) -> Self {
        let is_committed = end.decision == EndTransaction::COMMIT;
        let text = encode([
            &"EndTransaction",
            &millis(wall_clock()),
            &DEFAULT_REGION,
            &group,
            &topic,
            &end.message_id,
            &tag.unwrap_or(NULL),
            &joined(&keys),
            &broker,
            &COMMITTED_MESSAGE,
            &end.transaction_id,
            &if is_committed { "COMMIT_MESSAGE" } else { "ROLLBACK_MESSAGE" },
            &end.is_checked,
        ]);
        Self { text, keys: with_id(&end.message_id, &keys) }
    }
}

impl ProcessingTrace {
    /// Starts tracing the processing of `message`, and returns the `SubBefore` record too. `None` if the
    /// broker has disabled traces.
    pub(super) fn begin(group: &Arc<str>, message: &ReceivedMessage) -> Option<(Self, TraceRecord)> {
        if message.property(properties::TRACE_ON) == Some("false") {
            return None;
        }
        let id = format!("{:016X}{:016X}", random_id(), random_id());
        let trace = Self { group: Arc::clone(group), message: message.clone(), id, began: wall_clock() };
        let text = encode([
            &"SubBefore",
            &millis(trace.began),
            &message.property(properties::MSG_REGION).unwrap_or(DEFAULT_REGION),
            &group,
            &trace.id,
            &message.message_id(),
            &message.attempt().saturating_sub(1),
            &message.property(properties::KEYS).unwrap_or(NULL),
        ]);
        let record = trace.record(text);
        Some((trace, record))
    }

    /// The `SubAfter` record.
    pub(super) fn end(&self, is_success: bool) -> TraceRecord {
        let now = wall_clock();
        let text = encode([
            &"SubAfter",
            &self.id,
            &self.message.message_id(),
            &now.duration_since(self.began).unwrap_or_default().as_millis(),
            &is_success,
            &self.message.property(properties::KEYS).unwrap_or(NULL),
            &if is_success { CONSUMED } else { NOT_CONSUMED },
            &millis(now),
            &self.group,
        ]);
        self.record(text)
    }

    fn record(&self, text: String) -> TraceRecord {
        let keys: Vec<_> = self.message.keys().collect();
        TraceRecord { text, keys: with_id(self.message.message_id(), &keys) }
    }
}

fn encode<const N: usize>(fields: [&dyn Display; N]) -> String {
    let mut text = String::with_capacity(256);
    for (index, field) in fields.iter().enumerate() {
        if index > 0 {
            text.push(FIELD_END);
        }
        write!(text, "{field}").expect("a string accepts any text");
    }
    text.push(RECORD_END);
    text
}

/// The keys of a message as one field.
fn joined(keys: &[&str]) -> String {
    if keys.is_empty() { NULL.into() } else { keys.join(properties::KEY_SEPARATOR) }
}

fn with_id(id: &str, keys: &[&str]) -> Vec<String> {
    [id].iter().chain(keys).map(|&key| key.to_owned()).collect()
}

/// Milliseconds since the Unix epoch.
fn millis(time: SystemTime) -> u128 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()
}

const FIELD_END: char = '\u{1}';
const RECORD_END: char = '\u{2}';
/// What Java writes for a tag or keys that a message does not have.
const NULL: &str = "null";
// Ordinals of Java's `MessageType`.
const NORMAL_MESSAGE: u8 = 0;
const HALF_MESSAGE: u8 = 1;
const COMMITTED_MESSAGE: u8 = 2;
const DELAYED_MESSAGE: u8 = 3;
// Ordinals of Java's `ConsumeReturnType`.
const CONSUMED: u8 = 0;
const NOT_CONSUMED: u8 = 4;
