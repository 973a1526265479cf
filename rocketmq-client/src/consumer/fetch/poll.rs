//! Pulling the messages of one queue.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use rocketmq_transport::Peer;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    fetcher::Fetcher,
    filter_check::{self, FilterState},
    moment::Moment,
    position::{InvalidOffset, QueuePosition},
    pulled::{Pulled, PulledContent},
    queue::{AssignedQueue, PullSeries, PullStart},
    read::read,
    request::PullTarget,
    sink::Sink,
    truncation::{self, Contact},
};
use crate::{
    consumer::{
        error::ReceiveError,
        long_poll::{MAX_PAUSE, MIN_PAUSE, POLL_PAUSES, call_options, report_failure},
        monitor::{MAX_ABSENCE, SourceMonitor},
        window::{Room, Window},
    },
    error::operation::OperationError,
    message::received::BufferedMessage,
    offsets::OffsetError,
    protocol::{
        consume::pull::{PullResponse, PullStatus},
        route::BrokerData,
    },
    runtime::time::Backoff,
};

/// Pulls one queue into a sink, with one request at a time.
pub(crate) struct QueuePuller<S> {
    fetcher: Arc<Fetcher>,
    queue: Arc<AssignedQueue>,
    sink: S,
    /// When the current series of pulls began.
    since: Moment,
    filter: FilterState,
    contact: Contact,
    pauses: Backoff,
    monitor: SourceMonitor,
    /// The id of the broker to read from: the master, or the replica that it has suggested.
    source: i64,
    /// The end of the queue, if the last request had a response.
    end: Option<i64>,
    /// When the broker was last in the route.
    last_in_route: Instant,
    /// The earliest time for the next request.
    next_request: Instant,
}

impl<S: Sink> QueuePuller<S> {
    pub(crate) fn new(fetcher: Arc<Fetcher>, queue: Arc<AssignedQueue>, sink: S) -> Self {
        let now = Instant::now();
        Self {
            monitor: fetcher.monitor.source(queue.queue.shared_broker()),
            filter: FilterState::new(&fetcher.settings.filter),
            fetcher,
            queue,
            sink,
            since: Moment::now(),
            contact: Contact::default(),
            pauses: POLL_PAUSES,
            source: BrokerData::MASTER,
            end: None,
            last_in_route: now,
            next_request: now,
        }
    }

    /// Never ends by itself.
    pub(crate) async fn run(mut self) {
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
        let (fetcher, queue) = (&self.fetcher, &self.queue.queue);
        let found = match start {
            PullStart::At(QueuePosition::Offset(offset)) => return self.pull(series, offset).await,
            PullStart::At(position) => {
                self.since.find(&fetcher.offsets, queue, position).await.map(|offset| (offset, None))
            }
            PullStart::Committed => self.sink.find_start().await,
        };
        match found {
            Ok((offset, committed)) => {
                self.pauses.reset();
                self.queue.begin(series, offset, committed);
                if start == PullStart::Committed && committed.is_none() {
                    self.sink.commit_soon();
                }
            }
            Err(error) => self.position_failed(error),
        }
    }

    fn position_failed(&mut self, error: OffsetError) {
        // The route watcher reports a missing route, and ends the task of a queue that was removed.
        let is_reported = match error {
            OffsetError::Route(_) => false,
            OffsetError::NoSuchQueue => {
                self.fetcher.monitor.settings.brokers.is_some() && self.pauses.is_at_max()
            }
            _ => true,
        };
        let error = ReceiveError::Position { queue: self.queue.queue.clone(), error };
        if is_reported {
            report_failure(error, &self.monitor, &self.fetcher.window);
        }
        self.next_request = Instant::now() + self.pauses.next();
    }

    async fn pull(&mut self, series: PullSeries, offset: i64) {
        let (fetcher, queue) = (Arc::clone(&self.fetcher), Arc::clone(&self.queue));
        let (routes, topic, broker) = (&fetcher.client.routes, &fetcher.settings.topic, queue.queue.broker());
        if self.filter == FilterState::Unchecked {
            return Box::pin(self.check_filter()).await;
        }
        self.monitor.positioned();
        let room = self.reserve(&fetcher.window, offset).await;
        let Some((id, peer)) = self.server() else { return };
        // A broker may respond at once that it has no message.
        self.next_request = self.last_in_route + MIN_PAUSE;
        let options = call_options(self.monitor.poll_time(fetcher.settings.poll_time), &room);
        let target = PullTarget { fetcher: &fetcher, queue: &queue, id, peer: &peer, options };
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
                self.sink.responded(self.last_in_route, response.max_offset);
                (self.source, self.end) = (response.suggested_broker, Some(response.max_offset));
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
                    self.next_request = self.last_in_route;
                }
            }
            Err(error) if !target.is_master() && id == self.source => {
                tracing::warn!(broker, id, %peer, %error, "a replica delivers no messages; the master is asked");
                self.source = BrokerData::MASTER;
            }
            Err(error) => self.request_failed(error),
        }
    }

    async fn reserve<'w>(&mut self, window: &'w Window<Pulled>, offset: i64) -> Room<'w, Pulled> {
        let max = self.sink.demand(offset).await;
        if self.end.take().is_some_and(|end| offset < end) {
            window.reserve_briefly(max).await
        } else {
            window.reserve(max).await
        }
    }

    /// The id and the address of the server to ask.
    fn server(&mut self) -> Option<(i64, Peer)> {
        let queue = &self.queue.queue;
        let server = self.fetcher.client.routes.reader(queue.topic(), queue.broker(), self.source);
        match server {
            Some(_) => self.last_in_route = Instant::now(),
            None => self.absent(),
        }
        server
    }

    fn absent(&mut self) {
        self.monitor.absent(self.last_in_route.elapsed());
        if self.last_in_route.elapsed() < MAX_ABSENCE {
            self.fetcher.client.routes.request_refresh(&self.fetcher.settings.topic);
        }
        (self.contact, self.next_request) = (Contact::default(), Instant::now() + MAX_PAUSE);
    }

    fn request_failed(&mut self, error: OperationError) {
        if matches!(error, OperationError::Transport(_)) {
            self.queue.doubt_commit();
        }
        let error = ReceiveError::at(&self.monitor.broker, error);
        report_failure(error, &self.monitor, &self.fetcher.window);
        self.fetcher.client.routes.request_refresh(&self.fetcher.settings.topic);
        (self.contact, self.next_request) = (Contact::default(), Instant::now() + self.pauses.next());
    }

    async fn check_filter(&mut self) {
        let Some((_, peer)) = self.server() else { return };
        match filter_check::check(&self.fetcher, &peer).await {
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

    /// Passes the messages of a response to the sink, without those that the filter rejects. Returns the offset for the next pull.
    fn take_in(&self, series: PullSeries, offset: i64, body: Bytes, response: &PullResponse) -> i64 {
        let (settings, queue) = (&self.fetcher.settings, &self.queue.queue);
        let (mut contents, next_offset) = read(settings, body, queue, offset, response);
        let last = contents.iter().rev().find_map(PulledContent::as_last_message);
        contents.retain(|content| match content {
            PulledContent::Message(BufferedMessage::Packed(message)) => settings.accepts(message),
            PulledContent::Message(BufferedMessage::InResponse(_))
            | PulledContent::Unreadable(..)
            | PulledContent::Failure(_) => true,
        });
        if self.queue.add(series, contents.len(), next_offset, last) && !contents.is_empty() {
            self.sink.push(series, contents);
        }
        next_offset
    }

    /// Applies the rule for an offset that the queue does not have.
    async fn leave_invalid(&mut self, series: PullSeries, offset: i64, response: PullResponse) {
        let PullResponse { min_offset: earliest, max_offset: latest, .. } = response;
        let is_in_queue = (earliest..=latest).contains(&offset);
        self.contact = Contact::default();
        let position = match self.fetcher.invalid_offset {
            InvalidOffset::Fail if !is_in_queue => {
                let queue = self.queue.queue.clone();
                let error = ReceiveError::InvalidOffset { queue, offset, earliest, latest };
                tracing::warn!(%error, "a consumer receives no more messages of a queue");
                self.queue.fail(series);
                return self.sink.push(series, vec![PulledContent::Failure(Box::new(error))]);
            }
            InvalidOffset::Latest if !is_in_queue => QueuePosition::Offset(latest),
            _ if offset < earliest => QueuePosition::Offset(earliest),
            _ => truncation::first_new(self.queue.last_message(), offset, self.since.time, response),
        };
        let next_offset = match position.find(&self.fetcher.offsets, &self.queue.queue).await {
            Ok(found) => found.min(latest),
            Err(error) => return self.position_failed(error),
        };
        // The buffer may have the only copies of its messages.
        while self.sink.has_buffered() {
            sleep(MIN_PAUSE).await;
        }
        if offset >= earliest {
            self.queue.rewind(series, next_offset);
            self.fetcher.truncated.fetch_add(1, Relaxed);
        } else if self.queue.skip(series, next_offset) {
            self.fetcher.skipped.fetch_add(next_offset.abs_diff(offset.max(0)), Relaxed);
        }
        // The broker may reject the next offset as well.
        self.next_request = Instant::now() + self.pauses.next();
    }
}
