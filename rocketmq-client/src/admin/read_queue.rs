//! Reading a queue without a consumer group.

use std::{error::Error, ops::Range, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::RequestDeadline;

use super::{error::AdminError, handle::Admin, outcome::BrokerCaller};
use crate::{
    cluster::routes::RouteErrorKind,
    cluster::time_limit::TimeLimit,
    compatibility::Feature,
    error::operation::OperationError,
    message::{
        queue::{DEAD_LETTER_PREFIX, MessageQueue, RETRY_PREFIX},
        received::{CorruptMessage, DecodeLimits, ReceivedMessage, decode},
        validate,
    },
    protocol::{
        code,
        consume::pull::{FOREIGN_RETRY_TOPIC, PullRequest, PullStatus, TOOLS_GROUP},
        route::TopicRoute,
    },
};

/// Consecutive messages of a queue, from [`Admin::read_queue`].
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

impl Admin {
    /// Reads one page of messages from `queue`, starting at `offset`, without waiting for new messages. A
    /// page contains up to 32 stored records, and ends early at 64 MiB of bodies. Each decompressed body is
    /// limited to 32 MiB.
    ///
    /// No group is joined or created, and no offset is committed. The request uses `TOOLS_CONSUMER`, the
    /// brokers' built-in group for `mqadmin`, so access control must allow that group.
    ///
    /// There is one exception. With authorization, RocketMQ 5.5.1 lets only the group `X` read `%RETRY%X`, so
    /// the request then uses that group. This moves no offset, but the broker creates `X` if it creates
    /// groups automatically, and the group's members miss a reset of this queue that is still pending.
    ///
    /// # Errors
    ///
    /// Fails if the queue does not exist or is not readable, or if its master does not respond within the
    /// timeout.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn read_queue(&self, queue: &MessageQueue, offset: i64) -> Result<QueuePage, AdminError> {
        let page = self.master_of(queue).await?.page(queue, offset).await;
        page.inspect_err(|_| self.client.routes.request_refresh(queue.shared_topic()))
    }

    /// The master of `queue`, with a timeout that includes the lookup.
    pub(super) async fn master_of(&self, queue: &MessageQueue) -> Result<BrokerCaller, AdminError> {
        validate::existing_topic(queue.topic()).map_err(AdminError::InvalidTopic)?;
        let routes = &self.client.routes;
        let deadline = RequestDeadline::after(self.timeout);
        let topic = Arc::from(queue.topic());
        let name = Arc::clone(queue.shared_broker());
        // The route is cached, since a reader calls this for each page.
        let has_master = |_: &TopicRoute| routes.master(&topic, &name).is_some();
        if let Err(error) = routes.whole(&topic, TimeLimit::Call(self.timeout), &has_master).await {
            let error = error.into_route_error(&topic);
            match error.kind() {
                RouteErrorKind::TopicNotFound => return Err(AdminError::TopicNotFound(topic.to_string())),
                RouteErrorKind::Unavailable => {
                    return Err(AdminError::NameServers(error.failures().to_vec()));
                }
                RouteErrorKind::NoUsableBroker => {}
            }
        }
        let peer =
            routes.master(&topic, &name).ok_or_else(|| AdminError::NoMaster(format!("broker {name}")))?;
        Ok(BrokerCaller::new(self, &name, peer, deadline))
    }
}

impl BrokerCaller {
    /// Reads as the tools group, or as a retry topic's own group if the broker allows no other.
    pub(super) async fn page(&self, queue: &MessageQueue, offset: i64) -> Result<QueuePage, AdminError> {
        // The tools group comes first, because a pull as another group can create it or consume its reset.
        let page = self.page_as(TOOLS_GROUP, queue, offset).await;
        match self.admin.qualify(queue.topic()).strip_prefix(RETRY_PREFIX) {
            Some(group) if page.as_ref().is_err_and(is_foreign_retry_topic) => {
                self.page_as(group, queue, offset).await
            }
            _ => page,
        }
    }

    /// Reads as `group`, whose name includes the namespace.
    pub(super) async fn page_as(
        &self,
        group: &str,
        queue: &MessageQueue,
        offset: i64,
    ) -> Result<QueuePage, AdminError> {
        Ok(self.pull(queue, &self.page_request(group, queue, offset)).await?.0)
    }

    /// Reads as the tools group, and lets the broker filter by `tag`. The page's `offsets` begin after any
    /// messages that are missing for another reason than the filter.
    #[cfg(feature = "cli")]
    pub(super) async fn page_with_tag(
        &self,
        queue: &MessageQueue,
        offset: i64,
        tag: &str,
    ) -> Result<QueuePage, AdminError> {
        let request =
            PullRequest { subscription: tag.into(), ..self.page_request(TOOLS_GROUP, queue, offset) };
        let (mut page, status) = self.pull(queue, &request).await?;
        if page.messages.is_empty() && status != PullStatus::NoneMatches {
            page.offsets.start = page.offsets.start.max(page.next_offset);
        }
        Ok(page)
    }

    async fn pull(
        &self,
        queue: &MessageQueue,
        request: &PullRequest<'_>,
    ) -> Result<(QueuePage, PullStatus), AdminError> {
        let offset = request.queue_offset;
        let pulled = match self.call(request).await {
            Err(error)
                if error.has_status(code::NO_PERMISSION) && queue.topic().starts_with(DEAD_LETTER_PREFIX) =>
            {
                let lack = self.version().await?.require(Feature::DEAD_LETTER_READS).err();
                return Err(lack.map_or(error, |lack| self.failure(lack.into())));
            }
            pulled => pulled?,
        };
        let (status, response) = pulled.map_err(|error| self.unreadable(error))?;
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
                return Err(
                    self.unreadable(format!("it has no message, though the queue has offset {offset}"))
                );
            }
            page.next_offset = next_offset;
        }
        Ok((page, status))
    }

    fn page_request<'a>(
        &'a self,
        group: &'a str,
        queue: &MessageQueue,
        queue_offset: i64,
    ) -> PullRequest<'a> {
        let topic = self.admin.qualify(queue.topic());
        let queue_id = queue.id().cast_signed();
        PullRequest {
            max_messages: PAGE_RECORDS,
            ..PullRequest::new(group.into(), topic, &self.name, queue_id, queue_offset)
        }
    }

    /// Decodes a response's messages, and strips the namespace from their topics.
    pub(super) fn decode(
        &self,
        body: Bytes,
    ) -> impl Iterator<Item = Result<ReceivedMessage, CorruptMessage>> {
        decode(body, &self.name, DecodeLimits::default()).map(|message| {
            let mut message = message?;
            message.strip_namespace(self.admin.client.routes.namespace());
            Ok(message)
        })
    }

    pub(super) fn unreadable(&self, reason: impl Into<Box<dyn Error + Send + Sync>>) -> AdminError {
        self.failure(OperationError::Unreadable { content: "response", reason: reason.into().into() })
    }
}

fn is_foreign_retry_topic(error: &AdminError) -> bool {
    let AdminError::Broker(failure) = error else { return false };
    matches!(failure.error(), OperationError::Answer { remark, .. } if remark.contains(FOREIGN_RETRY_TOPIC))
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
pub(super) const PAGE_RECORDS: i32 = 32;
/// One broker's result is cut off once its bodies reach this total size.
pub(super) const MAX_BYTES: usize = 64 << 20;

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
