//! Sending a message: the route, the queue, the request, and retries.

use std::{borrow::Cow, sync::Arc, time::Duration};

use rocketmq_transport::{Admission, CallOptions, Request, Stage, StageClock};
use tokio::time::Instant;

use super::{
    connection::is_going_away,
    exchange::{Exchange, StoredResponse},
    reroute::is_long_dial,
    state::{MessageKind, Prepared, SendState},
};
use crate::{
    cluster::routes::{PublishBroker, PublishRoute},
    core::{
        health::{Evidence, Health, SLOW},
        registration::Purpose,
    },
    message::Message,
    observe::span,
    producer::{
        outcome::{
            attempts::Attempt,
            error::SendError,
            error_kind::{AttemptFailure, SendErrorKind},
            location::MessageLocation,
            receipt::SendReceipt,
        },
        policy::{
            evidence::{self, ProbeOnDrop},
            plan::{self, Alternative, AttemptPlan},
            retry::{self, Decision, RetryAfter},
            select::Pick,
        },
        state::ProducerState,
    },
    protocol::{
        produce::send::SendRequest,
        route::{DEFAULT_TOPIC, DEFAULT_TOPIC_QUEUES},
    },
    runtime::futures::boxed,
};

/// When a message counts as sent.
#[derive(Clone, Copy)]
pub(super) enum SendMode {
    /// When a broker has confirmed that it has stored the message.
    Confirmed,
    /// When a socket has accepted the last byte.
    Oneway,
}

impl SendState<'_> {
    /// Makes attempts until a broker has confirmed the message.
    pub(crate) async fn confirmed(&mut self) -> Result<SendReceipt, SendError> {
        match self.deliver(SendMode::Confirmed).await {
            Ok(()) => {
                let (status, mut response) = self.stored.take().expect("a broker has confirmed the message");
                let (sent, queue) = self.succeed();
                let extra = response.extra.take();
                let location = MessageLocation::new(queue, response);
                Ok(SendReceipt { sent, status, location, extra })
            }
            Err(kind) => Err(self.fail(kind)),
        }
    }

    /// Makes attempts until one succeeds, or no other may follow.
    pub(super) async fn deliver(&mut self, mode: SendMode) -> Result<(), SendErrorKind> {
        let _permit = match &self.producer.permits {
            Some(permits) => Some(boxed(self.wait_for_permit(permits)).await?),
            None => None,
        };
        let cached = self.producer.client.routes.cached(self.message.topic(), self.now);
        let mut prepared = self.prepare(cached.as_deref())?;
        let mut route = match cached {
            Some(route) => route,
            None => self.look_up_route().await?,
        };
        self.expect_checks();
        let mode = self.apply_sharding_key(&route, &mut prepared, mode)?;
        if self.queue.as_ref().is_some_and(|queue| route.find(queue).is_none()) {
            route = self.look_up_queue(&route).await?;
        }
        if let Some(compressor) = self.compressor() {
            boxed(self.compress(compressor)).await?;
        }
        let turn = self.first_turn(&route);
        loop {
            let Some(pick) = self.pick(&route, turn) else {
                route = self.other_route(&route).await?;
                continue;
            };
            if let Some(ready_at) = pick.ready_at
                && let Some(renewed) = self.pause_until(ready_at, &route).await?
            {
                route = renewed;
                continue;
            }
            if self.is_connection_doubtful(&pick) {
                boxed(self.check_connection(&pick.broker.master)).await;
            }
            let retry_after = match self.attempt(&route, &pick, &prepared, mode).await {
                Ok(()) => return Ok(()),
                Err(Decision::Next(_)) if self.resends() => continue,
                Err(Decision::Next(retry_after)) => retry_after,
                Err(Decision::Stop) if self.resends_as_other_type(&route, &mut prepared) => continue,
                Err(Decision::Stop) => return Err(self.last_failure()),
            };
            self.made += u32::from(self.is_request(retry_after));
            self.tried.record(pick.broker, retry_after, self.now, &self.producer.settings.backoff);
            if !self.may_continue() {
                return Err(self.last_failure());
            }
            route = boxed(self.route_after(route, retry_after)).await?;
        }
    }

    /// Keeps a producer that has transactions or a checker registered at the brokers of the topic. They may ask it at any later time.
    #[inline]
    fn expect_checks(&self) {
        let ProducerState { client, member, transactions, .. } = self.producer;
        if self.kind == MessageKind::Half || transactions.check.is_some() {
            client.registration.keep_topic(member, self.message.shared_topic(), Purpose::Checks);
        }
    }

    /// Selects the queue of the sharding key or lite topic, if there is one, and adapts the request and the mode to a proxy.
    #[inline]
    fn apply_sharding_key(
        &mut self,
        route: &PublishRoute,
        prepared: &mut Prepared,
        mode: SendMode,
    ) -> Result<SendMode, SendErrorKind> {
        if self.queue.is_none() {
            let selected = self.producer.settings.key_routing.queue(route, &self.message);
            self.queue = selected.map_err(SendErrorKind::InvalidMessage)?;
        }
        if self.message.sharding_key().is_none() {
            return Ok(mode);
        }
        if route.refuses_sharding_keys() {
            prepared.remove_sharding_key();
        }
        match mode {
            // Nobody would see the refusal of the key.
            SendMode::Oneway if self.seems_proxied(route) => Ok(SendMode::Confirmed),
            mode => Ok(mode),
        }
    }

    /// The route for another attempt after a failed one.
    async fn route_after(
        &mut self,
        route: Arc<PublishRoute>,
        retry_after: RetryAfter,
    ) -> Result<Arc<PublishRoute>, SendErrorKind> {
        if self.made < self.limit {
            return Ok(self.producer.client.routes.replacement(&self.stale(&route)).unwrap_or(route));
        }
        if retry_after != RetryAfter::FailedDial {
            return Err(self.last_failure());
        }
        // The only request that the send may make was not sent.
        let route = self.other_route(&route).await?;
        self.made = 0;
        Ok(route)
    }

    fn first_turn(&self, route: &PublishRoute) -> u64 {
        match &self.first_broker {
            _ if self.queue.is_some() => 0,
            Some(broker) => route.turn_of(broker),
            None => route.take_turn(),
        }
    }

    fn pick<'r>(&self, route: &'r PublishRoute, turn: u64) -> Option<Pick<'r>> {
        match &self.queue {
            Some(queue) => self.tried.pick_requested(route, queue),
            None => self.tried.pick(route, turn, &self.producer.client.brokers.route_health(route, self.now)),
        }
    }

    /// Whether a failed attempt counts as a request. A broker that is backing off, or cannot be connected to, got none,
    /// so a send that may make several requests survives its restart. A throttled one waits for its quota in the same way.
    fn is_request(&self, retry_after: RetryAfter) -> bool {
        match retry_after {
            RetryAfter::Backoff(_) => false,
            RetryAfter::FailedDial | RetryAfter::PermanentFailure | RetryAfter::Throttled => self.limit == 1,
            RetryAfter::Now | RetryAfter::Overload | RetryAfter::Never => true,
        }
    }

    /// Whether there is time for another attempt, and the producer still runs.
    pub(super) fn may_continue(&self) -> bool {
        plan::is_worth_starting(self.deadline.remaining(self.now)) && !self.producer.member.is_stopped()
    }

    /// Makes one attempt.
    async fn attempt(
        &mut self,
        route: &Arc<PublishRoute>,
        pick: &Pick<'_>,
        prepared: &Prepared,
        mode: SendMode,
    ) -> Result<(), Decision> {
        let (began, plan) = (self.now, self.plan(pick));
        let mut header = header(self.producer, &self.message, pick, prepared);
        self.kind.mark(&mut header);
        header.sys_flag |= self.compressed;
        let (client, peer) = (&self.producer.client, &pick.broker.master);
        let probe_on_drop = ProbeOnDrop { brokers: &client.brokers, broker: pick.broker };
        let (mut admission, mut has_moved) = (Admission::Refuse, false);
        let called = loop {
            let called = 'call: {
                if self.has_requirements() {
                    self.clock.enter(Stage::Connect, self.now);
                    let check =
                        self.check_requirements(pick.broker, self.call_options(&plan, began, admission));
                    if let Some(ended) = boxed(check).await {
                        break 'call ended;
                    }
                }
                let options = self.call_options(&plan, began, admission);
                let request =
                    Request { code: self.kind.code(), header: &header, body: self.message.body().clone() };
                match mode {
                    SendMode::Confirmed => (client.transport.call(peer, request, options).await)
                        .map(|done| Exchange::completed(done, &self.message, client.trace.as_ref())),
                    SendMode::Oneway => {
                        client.transport.oneway(peer, request, options).await.map(Exchange::from)
                    }
                }
            };
            self.now = Instant::now();
            let Err(error) = &called else { break called };
            if !is_long_dial(error, plan.start_by(began), self.now) {
                break called;
            }
            self.is_route_suspect = true;
            has_moved = self.has_moved(route, pick.broker);
            if has_moved {
                break called;
            }
            // The dial continues. The request was admitted before, so now it may wait for its admission.
            self.clock = *error.stage_clock();
            admission = Admission::Wait;
        };
        probe_on_drop.disarm();
        let exchange = called.unwrap_or_else(Exchange::failed);
        self.end_attempt(pick, AttemptEnd { exchange, plan, elapsed: self.now - began, has_moved })
    }

    /// The limits of an attempt that begins now.
    #[inline(always)]
    fn plan(&self, pick: &Pick<'_>) -> AttemptPlan {
        let alternative =
            if self.made + 1 < self.limit { pick.alternative } else { Alternative::Unavailable };
        AttemptPlan::new(self.deadline, self.now, alternative, self.duplicates, self.attempt_timeout)
    }

    /// The options of a request. Inlined, so that they are created in place and not copied.
    #[inline(always)]
    fn call_options(&self, plan: &AttemptPlan, began: Instant, admission: Admission) -> CallOptions {
        let mut options = CallOptions::from(plan.deadline(self.deadline, began));
        options.start_by = plan.start_by(began);
        options.connect_within = MAX_DIAL_WAIT;
        options.admission = admission;
        options.clock = Some(self.clock);
        options
    }

    /// Records an attempt, and decides whether another one follows a failure. Inlined, so that the arguments are not
    /// copied.
    #[inline(always)]
    fn end_attempt(&mut self, pick: &Pick<'_>, ended: AttemptEnd) -> Result<(), Decision> {
        let AttemptEnd { exchange: Exchange { outcome, clock, carrier, stage }, plan, elapsed, has_moved } =
            ended;
        // A healthy broker that responds in time remains healthy.
        // Before it responds to a reply, it waits for the client of the requester.
        if (elapsed >= SLOW || outcome.is_err() || pick.health != Health::Healthy)
            && self.kind != MessageKind::Reply
        {
            self.record_health(pick.broker, &outcome, elapsed, &clock);
        }
        self.clock = clock;
        let (result, failure) = match outcome {
            Ok(stored) => {
                self.stored = stored;
                (Ok(()), None)
            }
            Err(failure) => {
                let decision = if has_moved {
                    // The new address is tried at once.
                    Decision::Next(RetryAfter::FailedDial)
                } else {
                    self.check_route(&failure.kind);
                    retry::decide(&failure, self.duplicates)
                };
                (Err(decision), Some(Box::new(failure)))
            }
        };
        self.attempts.push(Attempt {
            number: self.attempts.next_number(),
            queue: pick.queue(),
            peer: pick.broker.master.clone(),
            carrier,
            stage,
            elapsed,
            plan,
            failure,
        });
        if span::is_enabled() {
            self.attempts.last().into_iter().for_each(Attempt::add_to_span);
        }
        result
    }

    /// Records the evidence of an attempt for the health of its broker. The clock of the send must not include the
    /// attempt yet.
    #[cold]
    fn record_health(
        &self,
        broker: &PublishBroker,
        outcome: &Result<Option<StoredResponse>, AttemptFailure>,
        elapsed: Duration,
        clock: &StageClock,
    ) {
        let spent = |stage| {
            let [before, after] = [&self.clock, clock].map(|clock| clock.spent(stage).unwrap_or_default());
            after.saturating_sub(before)
        };
        let evidence = match outcome {
            Ok(Some(_)) if spent(Stage::AwaitingResponse) < SLOW => Some(Evidence::Responded),
            Ok(Some(_)) => Some(Evidence::Overloaded),
            // A one-way message has no response.
            Ok(None) => None,
            // Another server may be at the address already.
            Err(failure) if is_going_away(&failure.kind) && !self.is_resent => None,
            Err(failure) => {
                let own_time = spent(Stage::Admission) + spent(Stage::Signing);
                evidence::of_failure(failure, elapsed.saturating_sub(own_time))
            }
        };
        if let Some(evidence) = evidence {
            let error = outcome.as_ref().err().and_then(AttemptFailure::transport_error);
            let late = error.and_then(|error| error.late_answer());
            self.producer.client.brokers.record(broker, evidence, late);
        }
    }
}

/// The end of an attempt.
struct AttemptEnd {
    exchange: Exchange,
    plan: AttemptPlan,
    elapsed: Duration,
    /// Whether the route has a new address for the broker.
    has_moved: bool,
}

/// The header of an attempt. Inlined, so that it is created in place and not copied.
#[inline(always)]
fn header<'a>(
    producer: &'a ProducerState,
    message: &'a Message,
    pick: &'a Pick<'_>,
    prepared: &'a Prepared,
) -> SendRequest<'a> {
    let namespace = producer.client.routes.namespace();
    let properties = prepared.properties.as_deref().unwrap_or_else(|| prepared.plain_properties.as_str());
    SendRequest {
        group: namespace.qualify(producer.member.group()),
        topic: namespace.qualify(message.topic()),
        default_topic: Cow::Borrowed(DEFAULT_TOPIC),
        default_topic_queue_nums: DEFAULT_TOPIC_QUEUES.cast_signed(),
        queue_id: pick.queue_id.cast_signed(),
        sys_flag: 0,
        born_timestamp: prepared.born_timestamp,
        flag: message.flag(),
        properties: Cow::Borrowed(properties),
        reconsume_times: 0,
        batch: false,
        broker: Cow::Borrowed(pick.broker.name()),
    }
}

/// How long a request waits for a dial before the route is checked for a new address of the broker. Then it waits
/// again.
const MAX_DIAL_WAIT: Duration = Duration::from_millis(100);
