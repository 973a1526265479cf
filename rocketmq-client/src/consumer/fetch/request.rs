//! One pull request.

use std::sync::Arc;

use bytes::Bytes;
use rocketmq_transport::{CallOptions, LateAnswer, Peer};

use super::{fetcher::Fetcher, queue::AssignedQueue};
use crate::{
    consumer::{filter::MessageFilter, long_poll::millis},
    error::operation::OperationError,
    protocol::{
        consume::pull::{PullRequest, PullResponse, PullStatus},
        operation::{self, Operation},
        route::BrokerData,
    },
};

/// A queue at one server.
#[derive(Clone, Copy)]
pub(super) struct PullTarget<'a> {
    pub(super) fetcher: &'a Fetcher,
    pub(super) queue: &'a Arc<AssignedQueue>,
    /// The broker id of the server.
    pub(super) id: i64,
    pub(super) peer: &'a Peer,
    pub(super) options: CallOptions,
}

impl<'a> PullTarget<'a> {
    pub(super) const fn is_master(self) -> bool {
        self.id == BrokerData::MASTER
    }

    /// Asks for up to `messages` from `offset` on. The broker holds the request while it has none.
    pub(super) async fn pull(
        self,
        offset: i64,
        messages: usize,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        let mut request = self.request(offset, &self.fetcher.settings.filter);
        request.max_messages = i32::try_from(messages).unwrap_or(i32::MAX);
        request.sys_flag |= PullRequest::SUSPEND;
        request.suspend_ms = millis(self.options.suspend);
        self.send(request).await
    }

    /// Asks for the first message from `offset` on that passes `filter`. The broker responds at once.
    pub(super) async fn peek(
        self,
        offset: i64,
        filter: &'a MessageFilter,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        self.send(self.request(offset, filter)).await
    }

    fn request(self, offset: i64, filter: &'a MessageFilter) -> PullRequest<'a> {
        let Fetcher { client, settings, .. } = self.fetcher;
        let (expression_type, subscription) = filter.expression();
        let (namespace, queue) = (client.routes.namespace(), &self.queue.queue);
        let (group, topic) = (namespace.qualify(&settings.group), namespace.qualify(&settings.topic));
        PullRequest {
            subscription,
            expression_type: expression_type.into(),
            ..PullRequest::new(group, topic, queue.broker(), queue.id().cast_signed(), offset)
        }
    }

    /// A broker tells an operator's reset to one pull only. So it is followed here, even if the future is dropped or has timed out.
    async fn send(self, request: PullRequest<'_>) -> Result<(PullStatus, PullResponse), OperationError> {
        let (transport, request) = (&self.fetcher.client.transport, request.request(Bytes::new()));
        let on_late = |late| self.follow_late_reset(late);
        let response = operation::call_keeping_late(transport, self.peer, request, self.options, on_late)
            .await?
            .response;
        let (status, response) = operation::read::<PullRequest<'_>>(&response)?
            .map_err(|error| OperationError::Unreadable { content: "response", reason: Arc::new(error) })?;
        if status == PullStatus::OffsetReset && self.is_master() {
            self.queue.reset(response.next_offset);
        }
        Ok((status, response))
    }

    fn follow_late_reset(self, late: LateAnswer) {
        if !self.is_master() || self.fetcher.closing.is_cancelled() {
            return;
        }
        let queue = Arc::clone(self.queue);
        self.fetcher.client.tasks.spawn(async move {
            if let Some(response) = late.wait().await
                && let Ok(Ok((PullStatus::OffsetReset, reset))) =
                    operation::read::<PullRequest<'_>>(&response)
            {
                queue.reset(reset.next_offset);
            }
        });
    }
}
