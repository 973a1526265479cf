//! Pulling the messages of one queue.

use std::sync::Arc;

use bytes::Bytes;
use rocketmq_transport::Peer;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    filter_check::{self, FilterState},
    message::{Pulled, PulledContent},
    position::{InvalidOffset, QueuePosition},
    queue::{AssignedQueue, PullSeries, PullStart},
    read::read,
    request::PullTarget,
    shared::PullShared,
    start::{GroupStart, Moment},
    truncation::{self, Contact},
};
use crate::{
    consumer::{
        error::ReceiveError,
        long_poll::{MAX_BATCH, MAX_PAUSE, MIN_PAUSE, POLL_PAUSES, call_options, report_failure},
        monitor::{MAX_ABSENCE, SourceMonitor},
    },
    error::operation::OperationError,
    offsets::OffsetError,
    protocol::{
        consume::pull::{PullResponse, PullStatus},
        route::BrokerData,
    },
    runtime::time::Backoff,
};

/// Pulls one queue into the window of its consumer, with one request at a time.
pub(super) struct QueuePuller {
    shared: Arc<PullShared>,
    queue: Arc<AssignedQueue>,
    start: Arc<GroupStart>,
    /// When the current series of pulls began.
    since: Moment,
    filter: FilterState,
    contact: Contact,
    pauses: Backoff,
    monitor: SourceMonitor,
    /// The id of the broker to read from: the master, or the replica that it has suggested.
    source: i64,
    /// When the broker was last in the route.
    last_in_route: Instant,
    /// The earliest time for the next request.
    next_request: Instant,
}

impl QueuePuller {
    pub(super) fn new(shared: Arc<PullShared>, queue: Arc<AssignedQueue>, start: Arc<GroupStart>) -> Self {
        let now = Instant::now();
        Self {
            monitor: shared.monitor.source(queue.queue.shared_broker()),
            filter: FilterState::new(&shared.settings.filter),
            shared,
            queue,
            start,
            since: Moment::now(),
            contact: Contact::default(),
            pauses: POLL_PAUSES,
            source: BrokerData::MASTER,
            last_in_route: now,
            next_request: now,
        }
    }

    /// Never ends by itself.
    pub(super) async fn run(mut self) {
        let (queue, mut current) = (Arc::clone(&self.queue), None);
        loop {
            let (series, start) = self.monitor.paused_until(queue.next_pull()).await;
            if current.replace(series) != Some(series) {
                self.since = Moment::now();
            }
            tokio::select! {
                biased;
                // A seek or a pause ends the request.
                () = queue.ended(series) => {}
                () = self.advance(series, start) => {}
            }
        }
    }

    async fn advance(&mut self, series: PullSeries, start: PullStart) {
        if Instant::now() < self.next_request {
            sleep_until(self.next_request).await;
        }
        let (shared, queue) = (&self.shared, &self.queue.queue);
        let found = match start {
            PullStart::At(QueuePosition::Offset(offset)) => return self.pull(series, offset).await,
            PullStart::At(position) => {
                self.since.find(shared, queue, position).await.map(|offset| (offset, None))
            }
            PullStart::Committed => self.start.find(shared, queue).await,
        };
        match found {
            Ok((offset, committed)) => {
                self.pauses.reset();
                self.queue.begin(series, offset, committed);
                if start == PullStart::Committed && committed.is_none() {
                    self.shared.started.notify_one();
                }
            }
            Err(error) => self.position_failed(error),
        }
    }

    fn position_failed(&mut self, error: OffsetError) {
        // The route watcher reports a missing route, and ends the task of a queue that was removed.
        let is_reported = match error {
            OffsetError::Route(_) => false,
            OffsetError::NoSuchQueue => self.shared.pull.queues.is_some() && self.pauses.is_at_max(),
            _ => true,
        };
        let error = ReceiveError::Position { queue: self.queue.queue.clone(), error };
        if is_reported {
            report_failure(error, &self.monitor, &self.shared.window);
        }
        self.next_request = Instant::now() + self.pauses.next();
    }

    async fn pull(&mut self, series: PullSeries, offset: i64) {
        let (shared, queue) = (Arc::clone(&self.shared), Arc::clone(&self.queue));
        let (routes, topic, broker) = (&shared.client.routes, &shared.settings.topic, queue.queue.broker());
        if self.filter == FilterState::Unchecked {
            return Box::pin(self.check_filter()).await;
        }
        self.monitor.positioned();
        let room = shared.window.reserve(MAX_BATCH).await;
        let Some((id, peer)) = self.server() else { return };
        // A broker may respond at once that it has no message.
        self.next_request = self.last_in_route + MIN_PAUSE;
        let options = call_options(self.monitor.poll_time(shared.settings.poll_time), &room);
        let target = PullTarget { shared: &shared, queue: &queue, id, peer: &peer, options };
        match self.request(target, series, offset, room.messages).await {
            // A replica may lack the last messages.
            Ok((PullStatus::OffsetReset | PullStatus::OffsetInvalid, _)) if !target.is_master() => {
                self.source = BrokerData::MASTER;
                if routes.master(topic, broker).is_none() {
                    self.absent();
                }
            }
            Ok((status, response)) => {
                self.monitor.responded();
                self.source = response.suggested_broker;
                let next_offset = match status {
                    PullStatus::Found(body) => self.take_in(series, offset, body, &response),
                    PullStatus::NotFound | PullStatus::NoneMatches => {
                        self.take_in(series, offset, Bytes::new(), &response)
                    }
                    PullStatus::OffsetReset => return,
                    PullStatus::OffsetInvalid => {
                        drop(room);
                        return Box::pin(self.leave_invalid(series, offset, response)).await;
                    }
                };
                if target.is_master() {
                    self.contact = Contact::new(&peer, series);
                }
                self.pauses.reset();
                if next_offset > offset {
                    self.next_request = Instant::now();
                }
            }
            Err(error) if !target.is_master() && id == self.source => {
                tracing::warn!(broker, id, %error, "a replica delivers no messages; the master is asked");
                self.source = BrokerData::MASTER;
            }
            Err(error) => self.request_failed(error),
        }
    }

    /// The id and the address of the server to ask.
    fn server(&mut self) -> Option<(i64, Peer)> {
        let queue = &self.queue.queue;
        let server = self.shared.client.routes.reader(queue.topic(), queue.broker(), self.source);
        match server {
            Some(_) => self.last_in_route = Instant::now(),
            None => self.absent(),
        }
        server
    }

    fn absent(&mut self) {
        self.monitor.absent(self.last_in_route.elapsed());
        if self.last_in_route.elapsed() < MAX_ABSENCE {
            self.shared.client.routes.request_refresh(&self.shared.settings.topic);
        }
        (self.contact, self.next_request) = (Contact::default(), Instant::now() + MAX_PAUSE);
    }

    fn request_failed(&mut self, error: OperationError) {
        if matches!(error, OperationError::Transport(_)) {
            self.queue.doubt_commit();
        }
        let error = ReceiveError::at(&self.monitor.broker, error);
        report_failure(error, &self.monitor, &self.shared.window);
        self.shared.client.routes.request_refresh(&self.shared.settings.topic);
        (self.contact, self.next_request) = (Contact::default(), Instant::now() + self.pauses.next());
    }

    async fn check_filter(&mut self) {
        let Some((_, peer)) = self.server() else { return };
        match filter_check::check(&self.shared, &peer).await {
            Ok(state) => self.filter = state,
            Err(error) => self.request_failed(error),
        }
    }

    /// Pulls, with the checks that are due. The offset is also invalid if the messages before it are no longer those that were pulled.
    async fn request(
        &mut self,
        target: PullTarget<'_>,
        series: PullSeries,
        offset: i64,
        messages: usize,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        if target.is_master()
            && !self.contact.is_unbroken(target.peer, series)
            && let Some(last) = self.queue.last_message()
            && let Some(response) = Box::pin(truncation::detect(target, last)).await?
        {
            return Ok((PullStatus::OffsetInvalid, response));
        }
        let (status, response) = target.pull(offset, messages).await?;
        if self.filter == FilterState::Unproven && matches!(status, PullStatus::Found(_)) {
            self.filter = Box::pin(filter_check::prove(target, offset)).await?;
        }
        Ok((status, response))
    }

    /// Adds the messages of a response to the window, without those that the filter rejects. Returns the offset for the next pull.
    fn take_in(&self, series: PullSeries, offset: i64, body: Bytes, response: &PullResponse) -> i64 {
        let (settings, queue) = (&self.shared.settings, &self.queue.queue);
        let (mut contents, next_offset) =
            read(settings.messages(body, queue.shared_broker()), queue, offset, response);
        let last = contents.iter().rev().find_map(PulledContent::as_last_message);
        contents.retain(|it| !matches!(it, PulledContent::Message(message) if !settings.accepts(message)));
        if self.queue.add(series, contents.len(), next_offset, last) && !contents.is_empty() {
            self.push(series, contents);
        }
        next_offset
    }

    fn push(&self, series: PullSeries, contents: Vec<PulledContent>) {
        let pulled = |content| Pulled { queue: Arc::clone(&self.queue), series, content };
        drop(self.shared.window.push(contents.into_iter().map(pulled).collect()));
    }

    /// Applies the rule for an offset that the queue does not have.
    async fn leave_invalid(&mut self, series: PullSeries, offset: i64, response: PullResponse) {
        let PullResponse { min_offset: earliest, max_offset: latest, .. } = response;
        let is_in_queue = (earliest..=latest).contains(&offset);
        self.contact = Contact::default();
        let position = match self.shared.pull.invalid_offset {
            InvalidOffset::Fail if !is_in_queue => {
                let queue = self.queue.queue.clone();
                let error = ReceiveError::InvalidOffset { queue, offset, earliest, latest };
                tracing::warn!(%error, "a consumer receives no more messages of a queue");
                self.queue.fail(series);
                return self.push(series, vec![PulledContent::Failure(Box::new(error))]);
            }
            InvalidOffset::Latest if !is_in_queue => QueuePosition::Offset(latest),
            _ if offset < earliest => QueuePosition::Offset(earliest),
            _ => truncation::first_new(self.queue.last_message(), offset, self.since.time, response),
        };
        let next_offset = match position.find(&self.shared.offsets, &self.queue.queue).await {
            Ok(found) => found.min(latest),
            Err(error) => return self.position_failed(error),
        };
        // The buffer may have the only copies of its messages.
        while self.queue.has_buffered() {
            sleep(MIN_PAUSE).await;
        }
        if offset >= earliest {
            self.queue.rewind(series, next_offset);
            self.shared.assignment.count_truncated();
        } else if self.queue.skip(series, next_offset) {
            self.shared.assignment.count_skipped(next_offset.abs_diff(offset.max(0)));
        }
        // The broker may reject the next offset as well.
        self.next_request = Instant::now() + self.pauses.next();
    }
}
