//! Where the pulls of a queue begin.

use std::sync::Arc;

use tokio::sync::OnceCell;

use super::shared::PullShared;
use crate::{
    consumer::fetch::{
        fetcher::Fetcher,
        moment::Moment,
        position::{QueuePosition, single},
    },
    message::queue::MessageQueue,
    offsets::OffsetError,
};

/// The start of a consumer, which all its queues share.
#[derive(Debug)]
pub(super) struct GroupStart {
    began: Moment,
    /// The queues of the consumer at its start.
    queues: Vec<MessageQueue>,
    /// Found out when the first queue turns out to have no offset, so before the consumer commits one.
    history: OnceCell<History>,
}

/// Whether the group has consumed the topic before.
#[derive(Clone, Copy, Debug)]
enum History {
    New,
    Consumed,
    /// A broker has not responded, or all offsets are 0, which may only be where a consumer has begun.
    Unknown,
}

impl GroupStart {
    pub(super) fn new(began: Moment, queues: Vec<MessageQueue>) -> Arc<Self> {
        Arc::new(Self { began, queues, history: OnceCell::new() })
    }

    /// The offset at which `queue` begins, and the committed one. Without a response from its broker there is no guess.
    pub(super) async fn find(
        &self,
        shared: &PullShared,
        queue: &MessageQueue,
    ) -> Result<(i64, Option<i64>), OffsetError> {
        let (Fetcher { client, offsets, settings, .. }, pull) = (&*shared.fetcher, &shared.pull);
        // A replica copies the offsets only once a minute.
        let lacks_master = || client.routes.lacks_master(queue.topic(), queue.broker());
        let lacked_master = lacks_master();
        if let Some(offset) = single(offsets.committed(&settings.group, [queue.clone()]).await)? {
            return Ok((offset, Some(offset)));
        }
        // The end of a queue is for new groups. Any other group would miss what was sent while it was stopped.
        let may_have_backlog = pull.start == QueuePosition::Latest
            && match self.history.get_or_init(|| self.history(&shared.fetcher)).await {
                _ if lacked_master || lacks_master() => true,
                History::New => false,
                History::Consumed => true,
                // As for Java's consumers, a queue counts as added while it has its first message.
                History::Unknown => QueuePosition::Earliest.find(offsets, queue).await? == 0,
            };
        let position = if may_have_backlog { QueuePosition::Earliest } else { pull.start };
        let offset = self.began.find(offsets, queue, position).await?;
        tracing::info!(%queue, group = &*settings.group, ?position, offset, "a queue without a committed offset begins");
        Ok((offset, None))
    }

    async fn history(&self, fetcher: &Fetcher) -> History {
        let mut history = if self.queues.is_empty() { History::Unknown } else { History::New };
        for (_, offset) in fetcher.offsets.committed(&fetcher.settings.group, self.queues.clone()).await {
            match offset {
                Ok(None) | Err(OffsetError::NoSuchQueue) => {}
                Ok(Some(1..)) => return History::Consumed,
                Ok(Some(_)) | Err(_) => history = History::Unknown,
            }
        }
        history
    }
}
