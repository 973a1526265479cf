//! Reading pages of a queue at its broker, without moving a group's offsets.

use std::{error::Error, ops::Range, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Peer, Transport};

use crate::{
    compatibility::Feature,
    error::operation::OperationError,
    message::{
        namespace::Namespace,
        queue::{DEAD_LETTER_PREFIX, MessageQueue, RETRY_PREFIX},
        received::{CorruptMessage, DecodeLimits, ReceivedMessage, decode},
    },
    protocol::{
        code,
        consume::pull::{FOREIGN_RETRY_TOPIC, PullRequest, PullStatus, TOOLS_GROUP},
        operation,
    },
};

/// Consecutive messages of a queue, from [`Admin::read_queue`](crate::Admin::read_queue).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QueuePage {
    /// The messages, in their order. Empty if the requested offset is outside of `offsets`.
    pub messages: Vec<Result<ReceivedMessage, CorruptMessage>>,
    /// The offset of the next page. It is above the requested offset, unless that is at or past the end of
    /// the queue.
    pub next_offset: i64,
    /// The offsets currently stored in the queue. The broker has deleted earlier messages.
    pub offsets: Range<i64>,
}

/// Reads at one broker. Failed requests are not retried, and all methods are cancel safe.
#[derive(Clone, Copy)]
pub(crate) struct PageReader<'a> {
    pub(crate) transport: &'a Transport,
    pub(crate) namespace: &'a Namespace,
    pub(crate) broker: &'a Arc<str>,
    pub(crate) peer: &'a Peer,
    pub(crate) options: CallOptions,
}

impl<'a> PageReader<'a> {
    /// Reads as the tools group, or as a retry topic's own group if the broker allows no other.
    pub(crate) async fn page(self, queue: &MessageQueue, offset: i64) -> Result<QueuePage, OperationError> {
        // The tools group comes first, because a pull as another group can create it or consume its reset.
        let page = self.page_as(TOOLS_GROUP, queue, offset).await;
        let is_refused = matches!(&page, Err(OperationError::Answer { remark, .. }) if remark.contains(FOREIGN_RETRY_TOPIC));
        match self.namespace.qualify(queue.topic()).strip_prefix(RETRY_PREFIX) {
            Some(group) if is_refused => self.page_as(group, queue, offset).await,
            _ => page,
        }
    }

    /// Reads as `group`, whose name includes the namespace.
    pub(crate) async fn page_as(
        self,
        group: &str,
        queue: &MessageQueue,
        offset: i64,
    ) -> Result<QueuePage, OperationError> {
        Ok(self.pull(queue, &self.request(group, queue, offset)).await?.0)
    }

    /// The request for the page at `offset`, without a filter.
    pub(crate) fn request(self, group: &'a str, queue: &'a MessageQueue, offset: i64) -> PullRequest<'a> {
        let topic = self.namespace.qualify(queue.topic());
        PullRequest {
            max_messages: PAGE_RECORDS,
            ..PullRequest::new(group.into(), topic, self.broker, queue.id().cast_signed(), offset)
        }
    }

    pub(crate) async fn pull(
        self,
        queue: &MessageQueue,
        request: &PullRequest<'_>,
    ) -> Result<(QueuePage, PullStatus), OperationError> {
        let Self { transport, peer, options, .. } = self;
        let offset = request.queue_offset;
        let pulled = operation::call(transport, peer, request, Bytes::new(), options).await;
        if matches!(pulled, Err(OperationError::Answer { code: code::NO_PERMISSION, .. }))
            && queue.topic().starts_with(DEAD_LETTER_PREFIX)
        {
            operation::server_version(transport, peer, options).await?.require(Feature::DEAD_LETTER_READS)?;
        }
        let (status, response) = pulled?.map_err(unreadable)?;
        let offsets = response.min_offset..response.max_offset;
        let mut page = QueuePage { messages: Vec::new(), next_offset: offset, offsets };
        if let PullStatus::Found(body) = &status {
            let delta = response.offset_delta.unwrap_or(0);
            page.fill(self.decode(body.clone()).map(|message| Ok(message?.located(queue, delta))));
        }
        if page.messages.is_empty() && offset < page.offsets.end {
            // A replica does not move the next offset past expired messages.
            let next_offset = response.next_offset.max(page.offsets.start);
            // If the group has a pending reset, the returned offset is unrelated to this request.
            if next_offset <= offset || status == PullStatus::OffsetReset {
                return Err(unreadable(format!("it has no message, though the queue has offset {offset}")));
            }
            page.next_offset = next_offset;
        }
        Ok((page, status))
    }

    /// Decodes a response's messages, and strips the namespace from their topics.
    pub(crate) fn decode(self, body: Bytes) -> impl Iterator<Item = Result<ReceivedMessage, CorruptMessage>> {
        decode(body, self.broker, DecodeLimits::default()).map(move |message| {
            let mut message = message?;
            message.strip_namespace(self.namespace);
            Ok(message)
        })
    }
}

/// The error for a response that makes no sense.
pub(crate) fn unreadable(reason: impl Into<Box<dyn Error + Send + Sync>>) -> OperationError {
    OperationError::Unreadable { content: "response", reason: reason.into().into() }
}

impl QueuePage {
    /// Takes the messages from `next_offset` on. A corrupt one ends the page, since it may hide those behind
    /// it.
    fn fill(&mut self, messages: impl Iterator<Item = Result<ReceivedMessage, CorruptMessage>>) {
        let mut bytes = 0;
        for message in messages {
            let (offset, size) = message.as_ref().map_or((self.next_offset, MAX_BYTES), |message| {
                (message.queue_offset(), message.body().len())
            });
            // Brokers return a batch record whole, so skip its messages before the requested offset.
            if offset >= self.next_offset {
                self.next_offset = offset.saturating_add(1);
                self.messages.push(message);
                bytes += size;
            }
            if bytes >= MAX_BYTES {
                return;
            }
        }
    }
}

/// Brokers return no more by default (`maxTransferCountOnMessageInMemory`).
pub(crate) const PAGE_RECORDS: i32 = 32;
/// One broker's result is cut off once its bodies reach this total size.
pub(crate) const MAX_BYTES: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    #[test]
    fn a_page_begins_within_a_batch_and_ends_with_a_corrupt_message() {
        let queue = MessageQueue::new("t", "a", 0);
        let at =
            |offset| Ok(ReceivedMessage::builder(Message::new("t", "x")).build().located(&queue, offset));
        let corrupt = decode(Bytes::from_static(b"?"), &"a".into(), DecodeLimits::default()).next().unwrap();
        let mut page = QueuePage { messages: Vec::new(), next_offset: 5, offsets: 0..20 };
        page.fill([at(4), at(5), corrupt, at(9)].into_iter());
        let read =
            page.messages.iter().map(|message| message.as_ref().ok().map(ReceivedMessage::queue_offset));
        assert_eq!((Vec::from_iter(read), page.next_offset), (vec![Some(5), None], 7));
    }
}
