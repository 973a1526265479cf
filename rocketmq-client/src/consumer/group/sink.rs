//! Where the pulls of an owned queue begin, and the way of their messages into its backlog.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{backlog::Waiting, member::Member, owned_queue::OwnedQueue};
use crate::{
    consumer::fetch::{
        fetcher::Fetcher,
        position::{QueuePosition, single},
        pulled::PulledContent,
        queue::PullSeries,
        sink::Sink,
    },
    message::received::BufferedMessage,
    offsets::OffsetError,
    protocol::offsets::committed_offset::Uncommitted,
};

pub(super) struct BacklogSink {
    pub(super) member: Arc<Member>,
    pub(super) queue: Arc<OwnedQueue>,
}

impl BacklogSink {
    fn waiting(&self, message: BufferedMessage) -> Waiting {
        if !self.member.settings.is_ordered() {
            return Waiting { message, key: None };
        }
        // It may wait for its key long after the others of its response.
        let message = message.into_packed();
        Waiting { key: self.member.settings.order.key(&message), message: BufferedMessage::Packed(message) }
    }
}

impl Sink for BacklogSink {
    /// Unlike a pull consumer, a member cannot tell a new group by its other queues: their owners may have started a moment earlier.
    async fn find_start(&self) -> Result<(i64, Option<i64>), OffsetError> {
        let (member, queue) = (&self.member, self.queue.name());
        let (Fetcher { client, offsets, .. }, (began, since)) = (&*self.queue.topic.fetcher, member.began());
        // As in Java. Asking for the first offset of the retry topic would need a further permission.
        let start =
            if self.queue.topic.is_retry() { QueuePosition::Offset(0) } else { member.settings.start };
        let (stored, may_have_backlog) = match &member.file {
            Some(file) => (file.offset(queue), file.had_topic(queue.topic())),
            None => {
                let lacks_master = || client.routes.lacks_master(queue.topic(), queue.broker());
                let lacked_master = lacks_master();
                // A Java member may have begun there, and not have committed yet.
                let otherwise =
                    if start == QueuePosition::Latest { Uncommitted::Zero } else { Uncommitted::NotFound };
                let stored = single(offsets.committed_or(otherwise, &member.group, [queue.clone()]).await)?;
                (stored, lacked_master || lacks_master() || since.elapsed() > START_OF_GROUP)
            }
        };
        if let Some(offset) = stored {
            // A broker names 0 without storing it.
            return Ok((offset, stored.filter(|offset| *offset > 0)));
        }
        let position =
            if start == QueuePosition::Latest && may_have_backlog { QueuePosition::Earliest } else { start };
        let offset = began.find(offsets, queue, position).await?;
        tracing::info!(%queue, group = &*member.group, ?position, offset, "a queue without a committed offset begins");
        let Some(file) = &member.file else { return Ok((offset, None)) };
        // Otherwise a crash in the first message would skip it. After a failure the keeper tries again, and warns.
        let is_stored = Arc::clone(file).store(vec![(queue.clone(), offset)]).await.is_ok();
        Ok((offset, is_stored.then_some(offset)))
    }

    fn commit_soon(&self) {
        // From the earliest offset, the next owner would miss nothing.
        if self.member.settings.start != QueuePosition::Earliest {
            self.queue.commit_soon();
        }
    }

    async fn demand(&self, offset: i64) -> usize {
        self.queue.demand(offset).await
    }

    fn responded(&self, sent: Instant, end: i64) {
        let (now, mut contact) = (Instant::now(), self.queue.activity.contact());
        (contact.pull, contact.end) = ((sent, now - sent), Some((end, now)));
    }

    fn push(&self, series: PullSeries, contents: Vec<PulledContent>) {
        // A failure that lasts is reported again.
        drop(self.member.window.take_failure());
        self.queue.topic.statistics.pulled(contents.len(), self.queue.activity.contact().pull.1);
        let mut messages = Vec::with_capacity(contents.len());
        for content in contents {
            match content {
                PulledContent::Message(message) => {
                    let waiting = self.waiting(message);
                    messages.push((waiting.offset(), Some(waiting)));
                }
                PulledContent::Unreadable(offset, error) => {
                    messages.push((offset, None));
                    self.queue.topic.fetcher.report_unreadable(&error);
                }
                PulledContent::Failure(error) => self.member.window.fail(*error),
            }
        }
        self.queue.push(series, messages);
    }

    fn has_buffered(&self) -> bool {
        self.queue.buffered().0 > 0
    }
}

/// After this time every queue that a new group began with has an offset. One without was added, or its broker has lost the offset.
const START_OF_GROUP: Duration = Duration::from_secs(60);
