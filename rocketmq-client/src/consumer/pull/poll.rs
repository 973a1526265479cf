//! Pulling the messages of one queue.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::Peer;
use tokio::time::{Instant, sleep_until};

use super::{
    message::Pulled,
    position::{InvalidOffset, QueuePosition, single},
    queue::{AssignedQueue, PullSeries, PullStart},
    read::read,
    shared::PullShared,
};
use crate::{
    consumer::{
        error::ReceiveError,
        long_poll::{MAX_BATCH, MAX_PAUSE, MIN_PAUSE, PollPauses, call_options, millis},
        monitor::{MAX_ABSENCE, SourceMonitor},
        window::Room,
    },
    offsets::OffsetError,
    operation,
    operation_error::OperationError,
    protocol::{
        pull::{PullRequest, PullResponse, PullStatus},
        route::BrokerData,
    },
    received::ReceivedMessage,
};

/// Pulls one queue into the window of its consumer, with one request at a time.
pub(super) struct QueuePuller {
    shared: Arc<PullShared>,
    queue: Arc<AssignedQueue>,
    /// Where the queue begins without a committed offset.
    start: QueuePosition,
    pauses: PollPauses,
    monitor: SourceMonitor,
    /// The id of the broker to read from: the master, or the replica that it has suggested.
    source: i64,
    /// When the broker was last in the route.
    last_in_route: Instant,
    /// The earliest time for the next request.
    next_request: Instant,
}

impl QueuePuller {
    pub(super) fn new(shared: Arc<PullShared>, queue: Arc<AssignedQueue>, start: QueuePosition) -> Self {
        let now = Instant::now();
        Self {
            monitor: shared.monitor.source(queue.queue.shared_broker()),
            shared,
            queue,
            start,
            pauses: PollPauses::new(),
            source: BrokerData::MASTER,
            last_in_route: now,
            next_request: now,
        }
    }

    /// Never ends by itself.
    pub(super) async fn run(mut self) {
        let queue = Arc::clone(&self.queue);
        loop {
            let (series, start) = self.monitor.paused_until(queue.next_pull()).await;
            tokio::select! {
                biased;
                // A seek or a pause ends the request. A pull changes nothing at the broker.
                () = queue.ended(series) => {}
                () = self.advance(series, start) => {}
            }
        }
    }

    async fn advance(&mut self, series: PullSeries, start: PullStart) {
        if Instant::now() < self.next_request {
            sleep_until(self.next_request).await;
        }
        if let PullStart::At(QueuePosition::Offset(offset)) = start {
            self.monitor.positioned();
            return self.pull(series, offset).await;
        }
        match self.find(start).await {
            Ok((offset, committed)) => {
                self.pauses.reset();
                self.queue.begin(series, offset, committed);
            }
            Err(error) => {
                // The route watcher reports a missing route, and ends the task of a queue that was removed.
                let is_reported = match error {
                    OffsetError::Route(_) => false,
                    OffsetError::NoSuchQueue => {
                        self.shared.settings.queues.is_some() && self.pauses.are_longest()
                    }
                    _ => true,
                };
                let error = ReceiveError::Position { queue: self.queue.queue.clone(), error };
                let pause = if is_reported {
                    self.pauses.after(error, &self.monitor, &self.shared.window)
                } else {
                    self.pauses.next()
                };
                self.next_request = Instant::now() + pause;
            }
        }
    }

    /// The offset to begin at, and the committed one. Without an offset from the broker there is no guess.
    async fn find(&self, start: PullStart) -> Result<(i64, Option<i64>), OffsetError> {
        let PullShared { offsets, settings, .. } = &*self.shared;
        let queue = &self.queue.queue;
        let position = match start {
            PullStart::At(position) => position,
            PullStart::Committed => {
                match single(offsets.committed(&settings.group, [queue.clone()]).await)? {
                    Some(offset) => return Ok((offset, Some(offset))),
                    None => self.start,
                }
            }
        };
        Ok((position.find(offsets, queue).await?, None))
    }

    async fn pull(&mut self, series: PullSeries, offset: i64) {
        let shared = Arc::clone(&self.shared);
        let room = shared.window.reserve(MAX_BATCH).await;
        let (routes, topic) = (&shared.client.routes, &shared.settings.topic);
        let (broker, began) = (self.queue.queue.broker(), Instant::now());
        let Some((id, peer)) = routes.reader(topic, broker, self.source) else {
            self.monitor.absent(self.last_in_route.elapsed());
            if self.last_in_route.elapsed() < MAX_ABSENCE {
                routes.request_refresh(topic);
            }
            self.next_request = began + MAX_PAUSE;
            return;
        };
        // A broker may respond at once that it has no message.
        (self.last_in_route, self.next_request) = (began, began + MIN_PAUSE);
        match self.request(offset, &peer, &room).await {
            // A replica may lack the last messages.
            Ok((PullStatus::OffsetReset | PullStatus::OffsetInvalid, _)) if id != BrokerData::MASTER => {
                self.source = BrokerData::MASTER;
            }
            Ok((status, response)) => {
                self.monitor.responded();
                self.source = response.suggested_broker;
                self.accept(series, offset, status, response);
            }
            Err(error) if id != BrokerData::MASTER && id == self.source => {
                tracing::warn!(broker, id, %error, "a replica delivers no messages; the master is asked");
                self.source = BrokerData::MASTER;
            }
            Err(error) => {
                let error = ReceiveError::at(&self.monitor.broker, error);
                let pause = self.pauses.after(error, &self.monitor, &shared.window);
                routes.request_refresh(topic);
                self.next_request = Instant::now() + pause;
            }
        }
    }

    async fn request(
        &self,
        offset: i64,
        peer: &Peer,
        room: &Room<'_, Pulled>,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        let PullShared { client, settings, .. } = &*self.shared;
        let options = call_options(self.monitor.poll_time(settings.poll_time), room);
        let (expression_type, subscription) = settings.filter.expression();
        let request = PullRequest {
            group: client.routes.namespace().qualify(&settings.group),
            topic: client.routes.namespace().qualify(&settings.topic),
            queue_id: self.queue.queue.id().cast_signed(),
            queue_offset: offset,
            max_messages: i32::try_from(room.messages).unwrap_or(i32::MAX),
            sys_flag: PullRequest::SUSPEND | PullRequest::WITH_SUBSCRIPTION,
            commit_offset: 0,
            suspend_ms: millis(options.suspend),
            subscription,
            subscription_version: 0,
            expression_type: expression_type.into(),
            broker: Cow::Borrowed(self.queue.queue.broker()),
        };
        let response = operation::call(&client.transport, peer, &request, Bytes::new(), options).await?;
        response.map_err(|error| OperationError::Unreadable { content: "response", reason: Arc::new(error) })
    }

    fn accept(&mut self, series: PullSeries, offset: i64, status: PullStatus, response: PullResponse) {
        let next_offset = match status {
            PullStatus::Found(body) => self.take_in(series, offset, body, &response),
            PullStatus::NotFound | PullStatus::NoneMatches => {
                let next_offset = response.next_offset.max(offset);
                self.queue.add(series, 0, next_offset);
                next_offset
            }
            PullStatus::OffsetReset => return self.correct(series, offset, response.next_offset),
            PullStatus::OffsetInvalid => return self.leave_invalid(series, offset, response),
        };
        self.pauses.reset();
        if next_offset > offset {
            self.next_request = Instant::now();
        }
    }

    /// Adds the messages of a response to the window, without those that the filter rejects. Returns the offset for the next pull.
    fn take_in(&self, series: PullSeries, offset: i64, body: Bytes, response: &PullResponse) -> i64 {
        let (mut messages, next_offset) = read(body, &self.queue.queue, offset, response);
        messages.retain(|message| self.shared.settings.filter.accepts(message));
        let namespace = self.shared.client.routes.namespace();
        messages.iter_mut().for_each(|message| message.strip_namespace(namespace));
        if self.queue.add(series, messages.len(), next_offset) && !messages.is_empty() {
            self.push(series, messages.into_iter().map(Ok));
        }
        next_offset
    }

    fn push(
        &self,
        series: PullSeries,
        contents: impl IntoIterator<Item = Result<ReceivedMessage, ReceiveError>>,
    ) {
        let pulled = |content| Pulled { queue: Arc::clone(&self.queue), series, content };
        drop(self.shared.window.push(contents.into_iter().map(pulled).collect()));
    }

    /// Continues at an offset other than `offset`.
    fn correct(&mut self, series: PullSeries, offset: i64, next_offset: i64) {
        let pause = self.pauses.next();
        // The broker may reject the next offset as well.
        if pause == MIN_PAUSE {
            let queue = &self.queue.queue;
            tracing::warn!(%queue, offset, next_offset, "a consumer continues at another offset of a queue");
        }
        self.next_request = Instant::now() + pause;
        self.queue.correct(series, next_offset);
    }

    /// Applies the rule for an offset that the queue does not have.
    fn leave_invalid(&mut self, series: PullSeries, offset: i64, response: PullResponse) {
        let PullResponse { min_offset: earliest, max_offset: latest, .. } = response;
        match self.shared.settings.invalid_offset {
            InvalidOffset::Earliest => self.correct(series, offset, earliest),
            InvalidOffset::Latest => self.correct(series, offset, latest),
            InvalidOffset::Fail => {
                let queue = self.queue.queue.clone();
                let error = ReceiveError::InvalidOffset { queue, offset, earliest, latest };
                tracing::warn!(%error, "a consumer receives no more messages of a queue");
                self.queue.fail(series);
                self.push(series, [Err(error)]);
            }
        }
    }
}
