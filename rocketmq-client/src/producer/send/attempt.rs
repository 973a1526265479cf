//! One attempt of a send, until a connection has accepted its request.

use std::{borrow::Cow, sync::Arc, time::Duration};

use rocketmq_transport::{Admission, CallOptions, PendingResponse, Request, Stage, TransportError};
use tokio::time::Instant;

use super::{
    exchange::Exchange,
    open_attempt::{BrokerWait, OpenAttempt},
    reroute::is_long_dial,
    state::{Outgoing, Prepared, SendMode, SendState},
};
use crate::{
    cluster::latency::BrokerLatency,
    message::Message,
    producer::{
        policy::{
            plan::{Alternative, AttemptPlan},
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

impl<'p> SendState<'p> {
    /// Begins an attempt as `self.current`, and queues its request. The error is the end of an attempt that has no
    /// response to wait for: it has failed, or it is one-way.
    pub(super) async fn attempt(
        &mut self,
        outgoing: &Outgoing,
        pick: &Pick<'_>,
    ) -> Result<PendingResponse<'p>, Exchange> {
        let start_by = self.begin_attempt(pick, &self.latencies(&outgoing.route)[pick.index]);
        let mut admission = Admission::Refuse;
        loop {
            let error = 'call: {
                if self.has_requirements() {
                    self.clock.enter(Stage::Connect, self.now);
                    match boxed(self.check_requirements(pick.broker, self.call_options(start_by, admission)))
                        .await
                    {
                        Some(Ok(unsupported)) => return Err(unsupported),
                        Some(Err(error)) => break 'call error,
                        None => {}
                    }
                }
                let mut header = header(self.producer, &self.message, pick, &outgoing.prepared);
                self.kind.mark(&mut header);
                header.sys_flag |= self.compressed;
                let transport = &self.producer.client.transport;
                let peer = &pick.broker.master;
                let request =
                    || Request { code: self.kind.code(), header: &header, body: self.message.body().clone() };
                match outgoing.mode {
                    SendMode::Confirmed => {
                        match transport
                            .submit(peer, request(), self.submit_options(start_by, admission))
                            .await
                        {
                            Ok(response) => return Ok(response),
                            Err(error) => error,
                        }
                    }
                    SendMode::Oneway => {
                        match transport.oneway(peer, request(), self.call_options(start_by, admission)).await
                        {
                            Ok(written) => return Err(written.into()),
                            Err(error) => error,
                        }
                    }
                }
            };
            self.now = Instant::now();
            if !is_long_dial(&error, start_by, self.now) || !self.stays_with_dial(outgoing, pick, &error) {
                return Err(Exchange::failed(error));
            }
            // The request was admitted before, so now it may wait for its admission.
            admission = Admission::Wait;
        }
    }

    /// Sets `self.current`. Returns when another broker takes over unless the attempt has started, if one can.
    #[inline(always)]
    fn begin_attempt(&mut self, pick: &Pick<'_>, latency: &Arc<BrokerLatency>) -> Option<Instant> {
        self.made += 1;
        let alternative = if self.made < self.limit { pick.alternative } else { Alternative::Unavailable };
        let plan =
            AttemptPlan::new(self.deadline, self.now, alternative, self.duplicates, self.attempt_timeout);
        self.current = Some(OpenAttempt {
            number: self.attempts.begin(),
            queue: pick.queue(),
            plan,
            alternative,
            health: pick.health,
            has_moved: false,
            wait: BrokerWait::begin(&self.producer.client.brokers, latency, self.now),
        });
        match alternative {
            Alternative::Available => Some(self.now + plan.start_within()),
            Alternative::Unavailable => None,
        }
    }

    /// Whether the attempt goes on waiting for the long dial of `error`. It does unless its broker has moved.
    #[cold]
    fn stays_with_dial(&mut self, outgoing: &Outgoing, pick: &Pick<'_>, error: &TransportError) -> bool {
        self.is_route_suspect = true;
        if self.has_moved(&outgoing.route, pick.broker)
            && let Some(attempt) = &mut self.current
        {
            attempt.has_moved = true;
            return false;
        }
        self.clock = *error.stage_clock();
        true
    }

    /// The options of a request that the transport withdraws at `start_by`. Inlined, so that they are created in place
    /// and not copied.
    #[inline(always)]
    fn call_options(&self, start_by: Option<Instant>, admission: Admission) -> CallOptions {
        let mut options = CallOptions::from(self.deadline);
        options.start_by = start_by;
        options.connect_within = MAX_DIAL_WAIT;
        options.admission = admission;
        options.clock = Some(self.clock);
        options
    }

    /// The options of a request about which the send decides itself, once it is overdue. Only its dial ends at
    /// `start_by`: a slow signer would be no faster for another broker.
    #[inline(always)]
    fn submit_options(&self, start_by: Option<Instant>, admission: Admission) -> CallOptions {
        let mut options = self.call_options(None, admission);
        let OpenAttempt { plan, wait, .. } = self.current.as_ref().expect("an attempt has begun");
        if start_by.is_some() {
            let left = plan.start_within().saturating_sub(wait.elapsed(self.now));
            options.connect_within = MAX_DIAL_WAIT.min(left);
            options.overdue_at = start_by;
        } else if self.deadline.at().is_some() {
            // Without another broker, it may still have to make way on a full link.
            options.overdue_at = Some(wait.began + plan.start_within() / 2);
        }
        options
    }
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
