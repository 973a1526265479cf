//! One pull request.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, LateAnswer, Peer, RequestDeadline};

use super::{
    buffer::{Epoch, QueueState},
    fetcher::Queue,
};
use crate::{
    cluster::retry::call_options,
    consumer::{
        filter::MessageFilter,
        long_poll::{millis, options_with},
    },
    error::operation::OperationError,
    protocol::{
        consume::pull::{PullRequest, PullResponse, PullStatus},
        operation::{self, Operation},
        route::BrokerData,
    },
};

/// A queue at one server.
pub(super) struct PullTarget<'a> {
    pub(super) queue: &'a Queue,
    /// The epoch in which the queue was when it decided to ask.
    pub(super) epoch: Epoch,
    /// The broker id of the server.
    pub(super) id: i64,
    pub(super) peer: Peer,
    pub(super) options: CallOptions,
}

impl<'a> PullTarget<'a> {
    /// The master, for requests beside the pulls. `None` if the queue has none, or was removed.
    pub(super) fn master(queue: &'a Queue) -> Option<Self> {
        let peer = queue.fetcher.client.routes.master(queue.name.topic(), queue.name.broker())?;
        let (epoch, options) =
            (queue.read(QueueState::epoch)?, call_options(RequestDeadline::after(TIMEOUT)));
        Some(Self { queue, epoch, id: BrokerData::MASTER, peer, options })
    }

    pub(super) const fn is_master(&self) -> bool {
        self.id == BrokerData::MASTER
    }

    /// Asks for up to `messages` from `offset` on. The broker holds the request while it has none.
    pub(super) async fn pull(
        &self,
        offset: i64,
        messages: usize,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        let mut request = self.request_for(offset, messages);
        request.sys_flag |= PullRequest::SUSPEND;
        request.suspend_ms = millis(self.options.suspend);
        self.send(request, self.options).await
    }

    /// The same for messages that are already stored, with a deadline of its own. The broker responds at once.
    pub(super) async fn pull_stored(
        &self,
        offset: i64,
        messages: usize,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        self.send(self.request_for(offset, messages), options_with(Duration::ZERO)).await
    }

    /// Asks for the first message from `offset` on that passes `filter`. The broker responds at once.
    pub(super) async fn peek(
        &self,
        offset: i64,
        filter: &'a MessageFilter,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        self.send(self.request(offset, filter), self.options).await
    }

    fn request_for(&self, offset: i64, messages: usize) -> PullRequest<'a> {
        let max_messages = i32::try_from(messages).unwrap_or(i32::MAX);
        PullRequest { max_messages, ..self.request(offset, &self.queue.topic().settings.filter) }
    }

    fn request(&self, offset: i64, filter: &'a MessageFilter) -> PullRequest<'a> {
        let (client, settings) = (&self.queue.fetcher.client, &self.queue.topic().settings);
        let (expression_type, subscription) = filter.expression();
        let (namespace, queue) = (client.routes.namespace(), &self.queue.name);
        let (group, topic) = (namespace.qualify(&settings.group), namespace.qualify(&settings.topic));
        PullRequest {
            subscription,
            expression_type: expression_type.into(),
            ..PullRequest::new(group, topic, queue.broker(), queue.id().cast_signed(), offset)
        }
    }

    /// A broker tells an operator's reset to one pull only. So it is followed here, even if the future is dropped or has timed out.
    async fn send(
        &self,
        request: PullRequest<'_>,
        options: CallOptions,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        let (transport, request) = (&self.queue.fetcher.client.bulk, request.request(Bytes::new()));
        let on_late = |late| self.follow_late_reset(late);
        let response =
            operation::call_keeping_late(transport, &self.peer, request, options, on_late).await?.response;
        let (status, response) = operation::read::<PullRequest<'_>>(&response)?
            .map_err(|error| OperationError::Unreadable { content: "response", reason: Arc::new(error) })?;
        if status == PullStatus::OffsetReset && self.is_master() {
            self.queue.fetcher.window.follow_reset(self.queue.id, self.epoch, response.next_offset);
        }
        Ok((status, response))
    }

    fn follow_late_reset(&self, late: LateAnswer) {
        if !self.is_master() {
            return;
        }
        let (window, id, epoch) = (Arc::downgrade(&self.queue.fetcher.window), self.queue.id, self.epoch);
        self.queue.fetcher.client.tasks.spawn(async move {
            if let Some(response) = late.wait().await
                && let Ok(Ok((PullStatus::OffsetReset, reset))) =
                    operation::read::<PullRequest<'_>>(&response)
                && let Some(window) = window.upgrade()
            {
                window.follow_reset(id, epoch, reset.next_offset);
            }
        });
    }
}

/// The time limit of a request beside the pulls.
const TIMEOUT: Duration = Duration::from_secs(3);
