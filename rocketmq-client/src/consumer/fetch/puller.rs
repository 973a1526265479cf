//! The task that pulls the messages of one queue.
//!
//! It finds the position of the queue, waits for room in the buffer, chooses between the master and a replica, and pulls. The same task ends
//! the delays of failed messages, and runs the [`LossWatch`] of the queue.

mod demand;
mod filter_check;
mod forecast;
mod pipeline;

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use rocketmq_transport::Peer;
use tokio::time::{Instant, sleep_until};

use self::{
    filter_check::FilterState,
    forecast::{Asked, Forecast},
    pipeline::{InOrder, Pipeline},
};
use super::{
    buffer::{Buffer, Epoch, Phase, PullStart, Pulled, QueueState, Signal},
    fetcher::Queue,
    hook::HookContext,
    loss::LossWatch,
    read::read,
    request::PullTarget,
};
use crate::{
    consumer::{
        error::ReceiveError,
        flow::window::{Credit, Expected, ResponseHistory},
        long_poll::{MAX_PAUSE, MIN_PAUSE, POLL_PAUSES, options_with, report_failure},
        offsets::{
            position::{QueuePosition, log_move},
            start::StartTime,
        },
        status::monitor::{MAX_ABSENCE, SourceMonitor},
    },
    error::operation::OperationError,
    offsets::OffsetError,
    protocol::{
        consume::pull::{PullResponse, PullResult, PullStatus},
        offsets::committed_offset::Uncommitted,
        route::BrokerData,
    },
    runtime::{
        futures::{BoxFuture, boxed},
        time::{Backoff, until},
    },
};

/// The task of `queue`: it pulls its messages and ends their delays, until the queue is released. The monitor knows the queue from this call on.
pub(crate) fn run(queue: Queue) -> BoxFuture<'static, ()> {
    let monitor = queue.topic().monitor.source(queue.name.shared_broker());
    boxed(async move {
        let loss = LossWatch::new(&queue);
        let work =
            async { tokio::join!(Puller::new(&queue, &loss, monitor).run(), end_delays(&queue), loss.run()) };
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
    loss: &'a LossWatch<'a>,
    forecast: Forecast,
    responses: ResponseHistory,
    pauses: Backoff,
    monitor: SourceMonitor,
    /// The id of the broker to read from: the master, or the replica that it has suggested.
    source: i64,
    /// Until when the suggestions of the master are ignored, because a replica has failed or lacked the messages.
    avoids_replicas_until: Instant,
    /// The end of the queue, if the last request had a response.
    end: Option<i64>,
    /// When the broker was last in the route.
    last_in_route: Instant,
    /// The earliest time for the next request.
    next_request: Instant,
    /// The offset that the broker had when `choose_start` has named a position, until the offset of that position is known.
    overruled: Option<i64>,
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
    fn new(queue: &'a Queue, loss: &'a LossWatch<'a>, monitor: SourceMonitor) -> Self {
        let now = Instant::now();
        Self {
            queue,
            since: StartTime::now(),
            filter: FilterState::new(&queue.topic().settings.filter),
            loss,
            forecast: Forecast::default(),
            responses: ResponseHistory::default(),
            pauses: POLL_PAUSES,
            monitor,
            source: BrokerData::MASTER,
            avoids_replicas_until: now,
            end: None,
            last_in_route: now,
            next_request: now,
            overruled: None,
        }
    }

    /// Ends when the queue is removed.
    async fn run(mut self) {
        let (queue, mut current) = (self.queue, None);
        while let Some((epoch, start)) = self.monitor.paused_until(queue.until(QueueState::next_pull)).await {
            if current.replace(epoch) != Some(epoch) {
                (self.since, self.forecast) = (StartTime::now(), Forecast::default());
                self.loss.begin_epoch();
            }
            tokio::select! {
                biased;
                // A seek or a hand-over ends the request.
                _ = queue.until(|state| (state.cursor.epoch() != epoch).then_some(())) => {}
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
            PullStart::At(position) => boxed(self.seek(epoch, position)).await,
            PullStart::Committed => boxed(self.start(epoch)).await,
        };
        match found {
            Ok(()) => self.pauses.reset(),
            Err(error) => self.position_failed(error),
        }
    }

    async fn seek(&self, epoch: Epoch, position: QueuePosition) -> Result<(), OffsetError> {
        let offset = self.since.find(&self.queue.fetcher.store, &self.queue.name, position).await?;
        self.queue.update(|state| state.cursor.begin_at(epoch, offset));
        Ok(())
    }

    async fn start(&mut self, epoch: Epoch) -> Result<(), OffsetError> {
        if let Some(position) = self.chosen_start().await {
            // It is only read for the log, so a failure holds up no queue.
            let stored = self
                .queue
                .fetcher
                .store
                .read(Uncommitted::NotFound, vec![self.queue.name.clone()])
                .await
                .pop();
            self.overruled = stored.and_then(Result::ok).flatten();
            self.queue.update(|state| (state.cursor.epoch() == epoch).then(|| state.choose(position)));
            return Ok(());
        }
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

    async fn chosen_start(&self) -> Option<QueuePosition> {
        let Queue { fetcher, name, .. } = self.queue;
        let settings = &self.queue.topic().settings;
        let hook = fetcher.settings.choose_start.as_ref().filter(|_| !settings.is_optional)?;
        let context = HookContext { queue: name, monitor: &self.monitor, timeout: settings.process_timeout };
        hook.call(name.clone(), context).await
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
        if let Some(stored) = self.overruled.take().filter(|stored| *stored != offset) {
            // An operator who has reset the group would otherwise never learn why that had no effect.
            log_move(&queue.name, Some(stored), offset, "chosen");
        }
        if self.filter == FilterState::Unchecked {
            return boxed(self.check_filter()).await;
        }
        self.monitor.positioned();
        let backlog = self.end.take().filter(|end| offset < *end).map(|end| offset..end);
        let credit = self.reserve(offset, backlog.is_some()).await;
        let Some((id, peer)) = self.server() else { return };
        // A broker may respond at once that it has no message.
        self.next_request = self.last_in_route + MIN_PAUSE;
        let options = options_with(self.monitor.poll_time(queue.topic().settings.poll_time));
        let target = PullTarget { queue, epoch, id, peer, is_proxy: queue.is_proxied(), options };
        let in_flight = InFlight::new(queue);
        // A proxy may drop the response. That shows soon only if the broker had to respond at once.
        let may_be_held = !(credit.is_trial || (target.is_proxy && backlog.is_some()));
        if let Some(backlog) = backlog.filter(|_| self.may_pipeline(&target)) {
            return boxed(self.pull_backlog(&target, backlog, credit)).await;
        }
        let asked = Asked {
            offset,
            messages: credit.messages,
            flight: self.forecast.depth.begin(self.last_in_route),
        };
        let result = tokio::select! {
            biased;
            result = self.request(&target, asked, may_be_held) => result,
            never = credit.lapse(&queue.fetcher.client.bulk, &target.peer) => match never {},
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
        result: PullResult,
    ) {
        let queue = self.queue;
        match result {
            Ok((PullStatus::OffsetReset | PullStatus::OffsetInvalid, _)) if !target.is_master() => {
                self.leave_replica();
                if queue.master().is_none() {
                    self.absent();
                }
            }
            // The replica ends at the offset, and the master may not.
            Ok((PullStatus::NotFound | PullStatus::NoneMatches, response))
                if !target.is_master()
                    && response.next_offset <= asked.offset
                    && queue.master().is_some() =>
            {
                self.leave_replica();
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
                        match boxed(self.loss.recover(target, asked.offset, response)).await {
                            // The broker may reject the next offset as well.
                            Ok(()) => self.next_request = Instant::now() + self.pauses.next(),
                            Err(error) => self.request_failed(error),
                        }
                    }
                }
            }
            Err(error) => self.pull_failed(target, error),
        }
    }

    /// Whether several pulls would help, and no check is due before them.
    fn may_pipeline(&self, target: &PullTarget<'_>) -> bool {
        self.forecast.depth.requests().min(target.max_pulls()) > 1
            && self.forecast.stride.is_some()
            && self.filter == FilterState::Valid
            && self.loss.has_contact(&target.peer)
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
            self.add(target, pulled, &response, round_trip);
            drop(credit);
            if self.server().is_none_or(|(id, peer)| id != target.id || peer != target.peer) {
                return;
            }
        }
    }

    fn responded(&mut self, response: &PullResponse) {
        self.monitor.responded();
        self.end = Some(response.max_offset);
        let follows_suggestion = self.last_in_route >= self.avoids_replicas_until;
        self.source = if follows_suggestion { response.suggested_broker } else { BrokerData::MASTER };
    }

    /// Continues at the master, at once and for some time. The master suggests a replica for all old messages, whichever the replica has.
    fn leave_replica(&mut self) {
        self.source = BrokerData::MASTER;
        self.avoids_replicas_until = Instant::now() + REPLICA_PAUSE;
        self.next_request = self.last_in_route;
    }

    fn pull_failed(&mut self, target: &PullTarget<'_>, error: OperationError) {
        self.end = None;
        self.forecast.depth.fall_back(Instant::now());
        if !target.is_master() && target.id == self.source {
            let (broker, id) = (self.queue.name.broker(), target.id);
            tracing::warn!(broker, id, peer = %target.peer, %error, "a replica delivers no messages; the master is asked");
            self.leave_replica();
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
        self.loss.lose_contact();
        self.next_request = Instant::now() + MAX_PAUSE;
    }

    fn request_failed(&mut self, error: OperationError) {
        if matches!(error, OperationError::Transport(_)) {
            self.queue.update(|state| state.stored.lose_contact(Instant::now()));
        }
        let error = ReceiveError::at(&self.monitor.broker, error);
        report_failure(error, &self.monitor, &self.queue.fetcher.window);
        self.queue.fetcher.client.routes.request_refresh(&self.queue.topic().name);
        self.loss.lose_contact();
        self.next_request = Instant::now() + self.pauses.next();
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
        Asked { offset, messages, .. }: Asked,
        may_be_held: bool,
    ) -> PullResult {
        if let Some(response) = self.loss.before_pull(target).await? {
            return Ok((PullStatus::OffsetInvalid, response));
        }
        let (status, response) = if may_be_held {
            target.pull(offset, messages).await?
        } else {
            boxed(target.pull_stored(offset, messages)).await?
        };
        if self.filter == FilterState::Unproven && matches!(status, PullStatus::Found(_)) {
            self.filter = boxed(filter_check::prove(target, offset)).await?;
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
        self.add(target, pulled, response, now - asked.flight.sent);
    }

    fn add(
        &mut self,
        target: &PullTarget<'_>,
        pulled: Pulled,
        response: &PullResponse,
        round_trip: Duration,
    ) {
        if !pulled.entries.is_empty() {
            self.queue.topic().statistics.pulled(pulled.entries.len(), round_trip);
            // A failure that lasts is reported again.
            drop(self.queue.fetcher.window.take_failure());
        }
        self.pauses.reset();
        let bounds = pulled.bounds;
        let is_current = self.queue.update(|state| {
            if state.activity.server.replace(target.peer.clone()).is_some_and(|last| last != target.peer) {
                // A new master or a replica may lack the offset.
                state.stored.repeat();
            }
            let is_current = state.cursor.epoch() == target.epoch;
            state.add(target.epoch, pulled, Instant::now());
            is_current
        });
        if is_current == Some(true) {
            self.loss.pulled(&target.peer, response, bounds, round_trip);
        }
    }
}

/// How long a queue stays at its master after a replica could not serve it. One request in this time costs hardly any rate.
const REPLICA_PAUSE: Duration = Duration::from_secs(30);
