//! Sends single pull requests to a master, a replica or a proxy, for the puller and for the loss and identity
//! checks.

use std::time::Duration;

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Peer};
use tokio::time::Instant;

use super::{buffer::Epoch, fetcher::Queue, resets};
use crate::{
    cluster::{
        brokers::dropped,
        requests::{optional::optional_call, queue_offsets::QueueOffsets},
        time_limit::until_silence,
    },
    consumer::{
        filter::MessageFilter,
        long_poll::{millis, options_with, warn_if_queued},
    },
    error::operation::OperationError,
    protocol::{
        consume::pull::{PullRequest, PullResult, PullStatus},
        offsets::offset::MaxOffset,
        operation::{Operation, exchange},
        route::BrokerData,
    },
    runtime::futures::{BoxFuture, boxed},
};

/// A queue, and the server to pull it from.
pub(super) struct PullTarget<'a> {
    pub(super) queue: &'a Queue,
    /// The queue's epoch when the pull was planned. A seek or hand-over since then makes the response stale.
    pub(super) epoch: Epoch,
    /// The broker id of the server.
    pub(super) id: i64,
    pub(super) peer: Peer,
    /// Whether the server is a proxy, which can [drop responses](dropped).
    pub(super) is_proxy: bool,
    pub(super) options: CallOptions,
}

impl<'a> PullTarget<'a> {
    /// Targets the master, for checks outside the pull loop. `None` if the queue has no master or was
    /// removed.
    pub(super) fn master(queue: &'a Queue) -> Option<Self> {
        let peer = queue.master()?;
        let epoch = queue.read(|state| state.cursor.epoch())?;
        let options = until_silence();
        Some(Self { queue, epoch, id: BrokerData::MASTER, peer, is_proxy: queue.is_proxied(), options })
    }

    pub(super) const fn is_master(&self) -> bool {
        self.id == BrokerData::MASTER
    }

    /// The maximum number of pulls in flight for this queue.
    pub(super) fn max_pulls(&self) -> usize {
        let fetcher = &self.queue.fetcher;
        if self.is_proxy && fetcher.client.for_consumers.dropped.are_recent() {
            1
        } else {
            fetcher.settings.max_pulls
        }
    }

    /// Long-polls for up to `messages` messages from `offset` that match `filter`. The broker holds the
    /// request while it has none.
    pub(super) async fn pull(&self, offset: i64, messages: usize, filter: &MessageFilter) -> PullResult {
        let mut request = self.request_for(offset, messages, filter);
        request.sys_flag |= PullRequest::SUSPEND;
        request.suspend_ms = millis(self.options.suspend);
        let probe = || self.probe();
        let check = || {
            self.queue.fetcher.client.for_consumers.dropped.check_held(
                offset,
                || self.pull_stored(offset, messages, filter),
                &probe,
            )
        };
        tokio::select! {
            biased;
            result = self.send_once(request, self.options) => result,
            // Recovers from a response that a proxy dropped. Boxed to keep the future small for direct pulls.
            result = async { boxed(check()).await }, if self.is_proxy => result,
        }
    }

    /// Pulls messages that are already stored. The broker responds immediately.
    pub(super) async fn pull_stored(
        &self,
        offset: i64,
        messages: usize,
        filter: &MessageFilter,
    ) -> PullResult {
        self.send(self.request_for(offset, messages, filter), options_with(Duration::ZERO)).await
    }

    /// Pulls the first message from `offset` on that matches `filter`. The broker responds immediately.
    pub(super) fn peek(&self, offset: i64, filter: &'a MessageFilter) -> BoxFuture<'_, PullResult> {
        boxed(async move { self.send(self.queue.pull_request(offset, filter), self.options).await })
    }

    fn request_for<'b>(&'b self, offset: i64, messages: usize, filter: &'b MessageFilter) -> PullRequest<'b> {
        let max_messages = i32::try_from(messages).unwrap_or(i32::MAX);
        PullRequest { max_messages, ..self.queue.pull_request(offset, filter) }
    }

    /// Sends a pull that is not a long poll. Behind a proxy, the pull is resent if a later probe gets its
    /// response first, because the proxy has then probably dropped the pull's response.
    async fn send(&self, request: PullRequest<'_>, options: CallOptions) -> PullResult {
        if self.is_proxy {
            let send = || self.send_once(request.clone(), options);
            return boxed(self.queue.fetcher.client.for_consumers.dropped.repeat(
                send,
                &|| self.probe(),
                || self.report_drop(),
            ))
            .await;
        }
        self.send_once(request, options).await
    }

    /// Queries the queue's end offset, on the same connection as the pulls.
    fn probe(&self) -> BoxFuture<'_, Result<Option<i64>, OperationError>> {
        boxed(async move {
            let client = &self.queue.fetcher.client;
            let name = &self.queue.name;
            let topic = client.routes.namespace().qualify(name.topic());
            let at = QueueOffsets::of(&client.bulk, &client.log, &self.peer, name, &topic, optional_call());
            at.offset::<MaxOffset<'_>>(&at.header()).await
        })
    }

    fn report_drop(&self) {
        let fetcher = &self.queue.fetcher;
        let peer = &self.peer;
        // The dropped response may have reported an offset reset.
        self.queue.update(|state| state.stored.watch(Instant::now()));
        if fetcher.client.log.is_due(&format!("dropped {peer}")) {
            tracing::warn!(
                event = "proxy_dropping_responses", group = %fetcher.group, %peer, remedy = dropped::REMEDY,
                "the proxy seems to drop responses: the pulls are being retried"
            );
        }
    }

    async fn send_once(&self, request: PullRequest<'_>, options: CallOptions) -> PullResult {
        let result = if self.is_master() {
            resets::pull(self.queue, self.epoch, &self.peer, request, options).await
        } else {
            self.send_to_replica(request, options).await
        };
        if self.is_proxy {
            self.queue.fetcher.client.for_consumers.dropped.record(&result);
        }
        result
    }

    async fn send_to_replica(&self, request: PullRequest<'_>, options: CallOptions) -> PullResult {
        let transport = &self.queue.fetcher.client.bulk;
        let offset = request.queue_offset;
        let completed = exchange(transport, &self.peer, request.request(Bytes::new()), options).await?;
        warn_if_queued(
            &self.queue.fetcher.client.log,
            &self.queue.fetcher.group,
            &self.peer,
            &completed.clock,
        );
        let (status, response) = request.read_response(&completed.response)?;
        let reported = completed.response.require("minOffset").unwrap_or(response.min_offset);
        let first = response.min_offset.max(reported);
        // A replica may lack messages that its master has, and then returns a next offset that skips them.
        let has_offset = (first..=response.max_offset).contains(&offset);
        Ok((if has_offset { status } else { PullStatus::OffsetInvalid }, response))
    }
}
