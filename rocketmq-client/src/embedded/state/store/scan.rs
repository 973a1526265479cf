//! Reading a queue from an offset on.

use super::retained_message::{MessageContent, RetainedMessage};

/// The result of reading a queue from an offset on.
#[derive(Debug)]
pub(crate) struct Scan {
    /// The messages that match.
    pub(crate) messages: Vec<RetainedMessage>,
    /// The offset after the last message that was examined.
    pub(crate) next_offset: i64,
    /// The offset of the next message to arrive.
    pub(crate) end_offset: i64,
}

impl Scan {
    /// Reads `queue` from offset `from` on, until `max_messages` match, or a limit on the bytes returned or
    /// on the messages examined is reached.
    pub(super) fn new<'a>(
        queue: impl ExactSizeIterator<Item = &'a RetainedMessage>,
        from: i64,
        max_messages: usize,
        matches: impl Fn(&MessageContent) -> bool,
    ) -> Self {
        let mut messages = Vec::new();
        let mut bytes = 0;
        let mut next_offset = from;
        let end_offset = queue.len() as i64;
        for message in queue.skip(usize::try_from(from).unwrap_or(usize::MAX)).take(MAX_EXAMINED) {
            if matches(&message.content) {
                bytes += message.content.body.len() + message.content.properties.len();
                if messages.len() == max_messages || !messages.is_empty() && bytes > MAX_BYTES {
                    break;
                }
                messages.push(message.clone());
            }
            next_offset += 1;
        }
        Self { messages, next_offset, end_offset }
    }
}

/// Real brokers' size limit for one response from memory. A single message may exceed it.
const MAX_BYTES: usize = 256 << 10;
/// Real brokers' limit on the messages examined by one pull (`maxFilterMessageSize`).
const MAX_EXAMINED: usize = 800;
