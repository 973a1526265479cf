//! Pulling the messages of one queue.

use std::{ops::Range, sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::Bytes;
use rocketmq_transport::Peer;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    buffer::{Buffer, Content, Epoch, Phase, PullStart, Pulled, QueueState, Signal},
    demand,
    fetcher::Queue,
    filter_check::{self, FilterState},
    forecast::{Asked, Forecast},
    loss::{self, Contact, after_loss},
    pipeline::{InOrder, Pipeline},
    read::read,
    request::PullTarget,
};
use crate::{
    consumer::{
        error::ReceiveError,
        long_poll::{MAX_PAUSE, MIN_PAUSE, POLL_PAUSES, call_options, report_failure},
        monitor::{MAX_ABSENCE, SourceMonitor},
        position::{InvalidOffset, QueuePosition, log_move},
        start::StartTime,
        window::{Credit, Expected, ResponseHistory},
    },
    error::operation::OperationError,
    offsets::OffsetError,
    protocol::{
        consume::pull::{PullResponse, PullStatus},
        route::BrokerData,
    },
    runtime::time::{Backoff, until},
};

/// The task of `queue`: it pulls its messages and ends their delays, until the queue is released. The monitor knows the queue from this call on.
pub(crate) fn run(queue: Queue) -> impl Future<Output = ()> + Send {
    let monitor = queue.topic().monitor.source(queue.name.shared_broker());
    Box::pin(async move {
        let work = async {
            tokio::join!(Puller::new(&queue, monitor).run(), end_delays(&queue), loss::watch(&queue))
        };
        tokio::select! {
            biased;
            _ = queue.until(|state| (state.phase() >= Phase::Released).then_some(())) => {}
            _ = work => {}
        }
    })
}

/// Never ends.
async fn end_delays(queue: &Queue) {
    loop {
        let next = queue.update(|state| state.end_delays(Instant::now())).flatten();
        until(next, queue.signals.delay.notified()).await;
    }
}

/// Pulls one queue: with one request at a time, or through a [`Pipeline`] while it has a backlog.
struct Puller<'a> {
    queue: &'a Queue,
    /// When the current epoch began.
    since: StartTime,
    filter: FilterState,
    contact: Contact,
    forecast: Forecast,
    responses: ResponseHistory,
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

/// Records that a pull is in flight, until it is dropped.
struct InFlight<'a>(&'a Queue);

impl<'a> InFlight<'a> {
    fn new(queue: &'a Queue) -> Self {
        queue.update(|state| state.activity.idle_since = None);
        Self(queue)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.update(|state| state.activity.idle_since = Some(Instant::now()));
    }
}

impl<'a> Puller<'a> {
    fn new(queue: &'a Queue, monitor: SourceMonitor) -> Self {
        let now = Instant::now();
        Self {
            queue,
            since: StartTime::now(),
            filter: FilterState::new(&queue.topic().settings.filter),
            contact: Contact::default(),
            forecast: Forecast::default(),
            responses: ResponseHistory::default(),
            pauses: POLL_PAUSES,
            monitor,
            source: BrokerData::MASTER,
            end: None,
            last_in_route: now,
            next_request: now,
        }
    }

    /// Ends when the queue is removed.
    async fn run(mut self) {
        let (queue, mut current) = (self.queue, None);
        while let Some((epoch, start)) = self.monitor.paused_until(queue.until(QueueState::next_pull)).await {
            if current.replace(epoch) != Some(epoch) {
                (self.since, self.forecast) = (StartTime::now(), Forecast::default());
            }
            tokio::select! {
                biased;
                // A seek or a hand-over ends the request.
                _ = queue.until(|state| (state.epoch() != epoch).then_some(())) => {}
                () = self.advance(epoch, start) => {}
            }
        }
    }

    async fn advance(&mut self, epoch: Epoch, start: PullStart) {
        if Instant::now() < self.next_request {
            sleep_until(self.next_request).await;
        }
        let found = match start {
            PullStart::At(QueuePosition::Offset(offset)) => return self.pull(epoch, offset).await,
            PullStart::At(position) => Box::pin(self.seek(epoch, position)).await,
            PullStart::Committed => Box::pin(self.start(epoch)).await,
        };
        match found {
            Ok(()) => self.pauses.reset(),
            Err(error) => self.position_failed(error),
        }
    }

    async fn seek(&self, epoch: Epoch, position: QueuePosition) -> Result<(), OffsetError> {
        let offset = self.since.find(&self.queue.fetcher.store, &self.queue.name, position).await?;
        self.queue.update(|state| state.begin_at(epoch, offset));
        Ok(())
    }

    async fn start(&self, epoch: Epoch) -> Result<(), OffsetError> {
        let start = self.queue.topic().start.find(&self.queue.name, self.since).await?;
        let commits_soon = !start.is_stored && self.queue.fetcher.settings.commits_by_itself();
        self.queue.update(|state| {
            state.start(epoch, start, Instant::now());
            if commits_soon {
                state.signal(Signal::CommitSoon);
            }
        });
        Ok(())
    }

    fn position_failed(&mut self, error: OffsetError) {
        // The route watcher reports a missing route, and ends the task of a queue that was removed.
        let is_reported = match error {
            OffsetError::Route(_) => false,
            OffsetError::NoSuchQueue => {
                self.queue.topic().monitor.settings.brokers.is_some() && self.pauses.is_at_max()
            }
            _ => true,
        };
        if matches!(error, OffsetError::NoSuchBroker) {
            self.queue.fetcher.client.routes.request_refresh(&self.queue.topic().name);
        }
        let error = ReceiveError::Position { queue: self.queue.name.clone(), error };
        if is_reported {
            report_failure(error, &self.monitor, &self.queue.fetcher.window);
        }
        self.next_request = Instant::now() + self.pauses.next();
    }

    async fn pull(&mut self, epoch: Epoch, offset: i64) {
        let queue = self.queue;
        if self.filter == FilterState::Unchecked {
            return Box::pin(self.check_filter()).await;
        }
        self.monitor.positioned();
        let backlog = self.end.take().filter(|end| offset < *end).map(|end| offset..end);
        let credit = self.reserve(offset, backlog.is_some()).await;
        let Some((id, peer)) = self.server() else { return };
        // A broker may respond at once that it has no message.
        self.next_request = self.last_in_route + MIN_PAUSE;
        let options = call_options(self.monitor.poll_time(queue.topic().settings.poll_time), &credit);
        let (target, in_flight) = (PullTarget { queue, epoch, id, peer, options }, InFlight::new(queue));
        if let Some(backlog) = backlog.filter(|_| self.may_pipeline(&target)) {
            return Box::pin(self.pull_backlog(&target, backlog, credit)).await;
        }
        let asked = Asked {
            offset,
            messages: credit.messages,
            flight: self.forecast.depth.begin(self.last_in_route),
        };
        let result = tokio::select! {
            biased;
            result = self.request(&target, offset, &credit) => result,
            never = credit.lapse() => match never {},
        };
        drop(in_flight);
        self.pull_ended(&target, asked, credit, result).await;
    }

    /// Acts on the `result` of a single pull.
    async fn pull_ended(
        &mut self,
        target: &PullTarget<'_>,
        asked: Asked,
        credit: Credit<'_, Buffer>,
        result: Result<(PullStatus, PullResponse), OperationError>,
    ) {
        let queue = self.queue;
        match result {
            // A replica may lack the last messages.
            Ok((PullStatus::OffsetReset | PullStatus::OffsetInvalid, _)) if !target.is_master() => {
                self.source = BrokerData::MASTER;
                if queue.fetcher.client.routes.master(queue.name.topic(), queue.name.broker()).is_none() {
                    self.absent();
                }
            }
            Ok((status, response)) => {
                self.responded(&response);
                if credit.is_trial && status == PullStatus::NotFound {
                    // The pull that the broker holds follows at once.
                    self.next_request = self.last_in_route;
                }
                match status {
                    PullStatus::Found(body) => self.take_in(target, asked, body, &response),
                    PullStatus::NotFound | PullStatus::NoneMatches => {
                        self.take_in(target, asked, Bytes::new(), &response)
                    }
                    PullStatus::OffsetReset => {}
                    PullStatus::OffsetInvalid => {
                        drop(credit);
                        Box::pin(self.leave_invalid(target, asked.offset, response)).await;
                    }
                }
            }
            Err(error) => self.pull_failed(target, error),
        }
    }

    /// Whether several pulls would help, and no check is due before them.
    fn may_pipeline(&self, target: &PullTarget<'_>) -> bool {
        self.forecast.depth.requests().min(self.queue.fetcher.settings.max_pulls) > 1
            && self.forecast.stride.is_some()
            && self.filter == FilterState::Valid
            && self.contact.is_unbroken(&target.peer, target.epoch)
    }

    /// Pulls with several requests in flight, until none is left, one fails, or another server is to be asked.
    async fn pull_backlog(
        &mut self,
        target: &PullTarget<'_>,
        backlog: Range<i64>,
        credit: Credit<'_, Buffer>,
    ) {
        let Some(stride) = self.forecast.stride else { return };
        let mut pipeline = Pipeline::new(target, backlog, credit, (&self.forecast, stride));
        loop {
            let InOrder { pulled, response, round_trip, credit } =
                match pipeline.next(&mut self.forecast).await {
                    Ok(Some(next)) => next,
                    Ok(None) => return,
                    Err(error) => return self.pull_failed(target, error),
                };
            self.responded(&response);
            self.next_request = self.last_in_route;
            self.add(target, pulled, round_trip);
            drop(credit);
            if self.server().is_none_or(|(id, peer)| id != target.id || peer != target.peer) {
                return;
            }
        }
    }

    fn responded(&mut self, response: &PullResponse) {
        self.monitor.responded();
        (self.source, self.end) = (response.suggested_broker, Some(response.max_offset));
    }

    fn pull_failed(&mut self, target: &PullTarget<'_>, error: OperationError) {
        self.end = None;
        self.forecast.depth.fall_back(Instant::now());
        if !target.is_master() && target.id == self.source {
            let (broker, id) = (self.queue.name.broker(), target.id);
            tracing::warn!(broker, id, peer = %target.peer, %error, "a replica delivers no messages; the master is asked");
            self.source = BrokerData::MASTER;
        } else {
            self.request_failed(error);
        }
    }

    /// Waits until the queue and the buffer have room for messages from `offset` on.
    async fn reserve(&mut self, offset: i64, has_backlog: bool) -> Credit<'a, Buffer> {
        let (fetcher, max) = (&self.queue.fetcher, demand::wait(self.queue, offset).await);
        let expected = if has_backlog {
            let bytes = self.forecast.stride.map(|stride| stride.bytes).or(self.responses.bytes);
            Expected::Backlog(bytes.unwrap_or(0))
        } else {
            self.responses.expected()
        };
        fetcher.window.reserve(max, expected).await
    }

    /// The id and the address of the server to ask.
    fn server(&mut self) -> Option<(i64, Peer)> {
        let Queue { fetcher, name, .. } = self.queue;
        let server = fetcher.client.routes.reader(name.topic(), name.broker(), self.source);
        match server {
            Some(_) => self.last_in_route = Instant::now(),
            None => self.absent(),
        }
        server
    }

    fn absent(&mut self) {
        self.monitor.absent(self.last_in_route.elapsed());
        if self.last_in_route.elapsed() < MAX_ABSENCE {
            self.queue.fetcher.client.routes.request_refresh(&self.queue.topic().name);
        }
        (self.contact, self.next_request) = (Contact::default(), Instant::now() + MAX_PAUSE);
    }

    fn request_failed(&mut self, error: OperationError) {
        if matches!(error, OperationError::Transport(_)) {
            self.queue.update(|state| state.stored.lose_contact(Instant::now()));
        }
        let error = ReceiveError::at(&self.monitor.broker, error);
        report_failure(error, &self.monitor, &self.queue.fetcher.window);
        self.queue.fetcher.client.routes.request_refresh(&self.queue.topic().name);
        (self.contact, self.next_request) = (Contact::default(), Instant::now() + self.pauses.next());
    }

    async fn check_filter(&mut self) {
        let Some((_, peer)) = self.server() else { return };
        match filter_check::check(self.queue, &peer).await {
            Ok(state) => self.filter = state,
            Err(error) => self.request_failed(error),
        }
    }

    /// Pulls, with the checks that are due. The offset is also invalid if the messages before it are no longer those that were pulled.
    async fn request(
        &mut self,
        target: &PullTarget<'_>,
        offset: i64,
        credit: &Credit<'_, Buffer>,
    ) -> Result<(PullStatus, PullResponse), OperationError> {
        // Also at a replica, which may have been elected since the route was read.
        if !self.contact.is_unbroken(&target.peer, target.epoch)
            && let Some(last) = self.queue.read(|state| state.last_message).flatten()
            && let Some(response) = Box::pin(loss::detect(target, last)).await?
        {
            return Ok((PullStatus::OffsetInvalid, response));
        }
        let (status, response) = if credit.is_trial {
            Box::pin(target.pull_stored(offset, credit.messages)).await?
        } else {
            target.pull(offset, credit.messages).await?
        };
        if self.filter == FilterState::Unproven && matches!(status, PullStatus::Found(_)) {
            self.filter = Box::pin(filter_check::prove(target, offset)).await?;
        }
        Ok((status, response))
    }

    /// Puts the messages of the response to a single pull into the buffer, and learns from it.
    fn take_in(&mut self, target: &PullTarget<'_>, asked: Asked, body: Bytes, response: &PullResponse) {
        let (bytes, now) = (body.len(), Instant::now());
        self.responses.record(bytes, &self.queue.fetcher.window);
        let pulled = read(self.queue, body, asked.offset, response);
        if pulled.next_offset > asked.offset || !pulled.entries.is_empty() {
            self.next_request = self.last_in_route;
        }
        // The offsets of a static topic can have holes.
        if pulled.next_offset < pulled.end && response.offset_delta.is_none() {
            self.forecast.arrived(asked, self.queue.buffered(), now);
            self.forecast.learn(asked, &pulled, bytes);
        } else {
            self.forecast.depth.rest();
        }
        self.add(target, pulled, now - asked.flight.sent);
    }

    fn add(&mut self, target: &PullTarget<'_>, pulled: Pulled, round_trip: Duration) {
        if !pulled.entries.is_empty() {
            self.queue.topic().statistics.pulled(pulled.entries.len(), round_trip);
            // A failure that lasts is reported again.
            drop(self.queue.fetcher.window.take_failure());
        }
        self.contact = Contact::new(&target.peer, target.epoch);
        self.pauses.reset();
        self.queue.update(|state| {
            state.activity.server = Some(target.peer.clone());
            state.add(target.epoch, pulled, Instant::now());
        });
    }

    /// Applies the rule for an offset that the queue does not have.
    async fn leave_invalid(&mut self, target: &PullTarget<'_>, offset: i64, response: PullResponse) {
        let (PullResponse { min_offset: earliest, max_offset: latest, .. }, queue) = (response, self.queue);
        let is_in_queue = (earliest..=latest).contains(&offset);
        self.contact = Contact::default();
        let last = queue.update(|state| {
            state.is_truncated |= offset >= earliest;
            state.last_message
        });
        let position = match (queue.fetcher.settings.invalid_offset, last.flatten()) {
            (InvalidOffset::Fail, _) if !is_in_queue => {
                let error =
                    ReceiveError::InvalidOffset { queue: queue.name.clone(), offset, earliest, latest };
                tracing::warn!(%error, "a consumer receives no more messages of a queue");
                queue.update(|state| state.fail(target.epoch, Content::Failure(Box::new(error))));
                return;
            }
            (InvalidOffset::Latest, _) if !is_in_queue => QueuePosition::Offset(latest),
            _ if offset < earliest => QueuePosition::Offset(earliest),
            (_, Some(last)) => QueuePosition::Time(last.stored_at + Duration::from_millis(1)),
            (_, None) => after_loss(&queue.fetcher.client, &target.peer, offset, earliest..latest).await,
        };
        match position.find(&queue.fetcher.store.offsets, &queue.name).await {
            Ok(found) if offset < earliest => self.skip(target.epoch, offset, found.min(latest)),
            Ok(found) => self.rewind(target.epoch, offset, found.min(latest)).await,
            Err(error) => return self.position_failed(error),
        }
        // The broker may reject the next offset as well.
        self.next_request = Instant::now() + self.pauses.next();
    }

    /// Passes the messages from `offset` on, which the broker has deleted.
    fn skip(&self, epoch: Epoch, offset: i64, next_offset: i64) {
        if self.queue.update(|state| state.begin_at(epoch, next_offset)) == Some(true) {
            self.queue.fetcher.skipped.fetch_add(next_offset.abs_diff(offset.max(0)), Relaxed);
            log_move(&self.queue.name, Some(offset), next_offset, "deleted");
        }
    }

    /// Goes back from `offset` to `next_offset`, or to the first unfinished message if that comes earlier.
    async fn rewind(&self, epoch: Epoch, offset: i64, next_offset: i64) {
        // The buffer may have the only copies of its messages.
        while self.queue.buffered() > 0 {
            sleep(MIN_PAUSE).await;
        }
        let rewind = |state: &mut QueueState| {
            let next_offset = state.offset().filter(|_| state.epoch() == epoch)?.min(next_offset);
            state.seek(QueuePosition::Offset(next_offset));
            Some(next_offset)
        };
        if let Some(next_offset) = self.queue.update(rewind).flatten() {
            self.queue.fetcher.truncated.fetch_add(1, Relaxed);
            log_move(&self.queue.name, Some(offset), next_offset, "truncated");
        }
    }
}
