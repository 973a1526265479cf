//! Attempts that take long, and the further ones that run beside them.
//!
//! Each runs until the deadline of the send, and the first confirmation ends the others. The latest one is reviewed at
//! intervals; `policy/overdue.rs` decides what becomes of it.

use std::{future::poll_fn, sync::Arc, task::Poll};

use futures_util::FutureExt;
use rocketmq_transport::{
    Certainty, Completed, LateAnswer, PendingResponse, Stage, StageClock, TransportError,
};
use tokio::time::{Instant, sleep_until};

use super::{
    attempt_end::spent_since,
    exchange::Exchange,
    next_attempt::Rival,
    open_attempt::OpenAttempt,
    state::{Outgoing, SendState},
};
use crate::{
    cluster::latency::BrokerLatency,
    producer::policy::{
        overdue::{Overdue, Progress, Verdict, review_interval},
        plan::Alternative,
        retry::Duplicates,
    },
    runtime::time::until,
};

/// An attempt whose request a connection has accepted.
struct Running<'p> {
    attempt: OpenAttempt<'p>,
    /// The clock of the send at its beginning. Each attempt continues a copy of its own, so no time is counted twice.
    before: StageClock,
    response: PendingResponse<'p>,
    /// When a review last found no broker that is faster.
    all_slow_at: Option<Instant>,
}

/// An attempt that has ended, and is not recorded yet.
struct Ended<'p> {
    attempt: OpenAttempt<'p>,
    before: StageClock,
    exchange: Exchange,
    /// The response that is still to come, if the attempt was cut short.
    late: Option<LateAnswer>,
}

/// What the send does while it waits for the running attempts.
#[derive(Clone, Copy)]
enum Step {
    ReviewAt(Instant),
    Hedge,
}

/// What ends a step.
enum Event<'p> {
    /// The running attempt at this index has its result.
    Ended(usize, Box<Result<Completed, TransportError>>),
    /// A connection has accepted a further attempt.
    Began(PendingResponse<'p>),
    /// The review is due, or no further attempt could begin.
    StepDone,
}

impl<'p> SendState<'p> {
    /// Follows the current attempt, which is overdue, until it and all that begin beside it have ended.
    pub(super) async fn follow_overdue(&mut self, response: PendingResponse<'p>, outgoing: &mut Outgoing) {
        let transport = &self.producer.client.transport;
        let mut running = vec![self.running(response)];
        let mut step = Step::ReviewAt(Instant::now());
        while let Some(rival) = rival(&running) {
            let further = async {
                let Step::ReviewAt(at) = step else {
                    // If no broker takes a further attempt, the running ones still decide the send.
                    return self.next_attempt(outgoing, Some(&rival)).await.ok().flatten();
                };
                sleep_until(at).await;
                for broker in &rival.brokers {
                    // If this process has stood still, the response may be in the socket already.
                    transport.catch_up(&broker.peer).await;
                }
                None
            };
            let event = tokio::select! {
                biased;
                (index, result) = first_ended(&mut running) => Event::Ended(index, Box::new(result)),
                further = further => further.map_or(Event::StepDone, Event::Began),
            };
            self.now = Instant::now();
            step = match (event, step) {
                (Event::Ended(index, result), _) => {
                    let first = self.ended(running.remove(index), *result);
                    self.conclude(first, &mut running, outgoing).await;
                    Step::ReviewAt(self.now)
                }
                (Event::Began(response), _) => {
                    let further = self.running(response);
                    let overdue_at =
                        further.attempt.wait.began.checked_add(further.attempt.plan.start_within());
                    running.push(further);
                    Step::ReviewAt(overdue_at.unwrap_or(self.now))
                }
                (Event::StepDone, Step::Hedge) => {
                    Step::ReviewAt(self.now + review_interval(self.now - rival.began))
                }
                (Event::StepDone, Step::ReviewAt(_)) => self.review(&mut running, &rival, outgoing),
            };
        }
    }

    fn running(&mut self, response: PendingResponse<'p>) -> Running<'p> {
        Running { attempt: self.take_current(), before: self.clock, response, all_slow_at: None }
    }

    /// Decides about the latest of the `running` attempts, which `rival` describes.
    fn review(&mut self, running: &mut [Running<'p>], rival: &Rival, outgoing: &Outgoing) -> Step {
        let Running { attempt, before, response, all_slow_at } =
            running.last_mut().expect("an attempt is running");
        let began = attempt.wait.began;
        attempt.wait.latency.lock().record_waiting(began);
        let clock = response.stage_clock();
        let waited = self.now - began;
        let stage = clock.stage().unwrap_or(Stage::BeforeWrite);
        let in_stage = spent_since(before, &clock, stage);
        let is_queued = stage == Stage::BeforeWrite;
        let progress = if is_queued {
            Progress::Queued { response_time: attempt.wait.latency.lock().response_time(began) }
        } else {
            Progress::Started { alone: attempt.plan.end_within() }
        };
        let is_another_faster = (is_queued || self.duplicates == Duplicates::Allow)
            && attempt.alternative == Alternative::Available
            && self.made < self.limit
            && self.may_continue()
            && self.pick(outgoing, Some(rival)).is_some();
        if !is_another_faster {
            *all_slow_at = Some(self.now);
        }
        // Brokers that were slow together recover together, but not in the same instant.
        let has_faster_broker = is_another_faster && all_slow_at.is_none_or(|at| self.now - at >= waited / 8);
        let remaining = self.deadline.remaining(self.now);
        match (Overdue { progress, waited, in_stage, remaining, has_faster_broker }).verdict() {
            Verdict::Wait(time) => Step::ReviewAt(self.now + time),
            Verdict::Withdraw => {
                // The writer may be faster. The attempt then keeps running.
                response.withdraw();
                Step::ReviewAt(self.now + review_interval(waited))
            }
            Verdict::Hedge => {
                self.clock = clock;
                Step::Hedge
            }
        }
    }

    /// Records the `first` attempt that has ended. If the send ends with it, ends and records the `running` ones, too.
    async fn conclude(&mut self, first: Ended<'p>, running: &mut Vec<Running<'p>>, outgoing: &mut Outgoing) {
        let is_final = first.exchange.outcome.is_ok() || self.deadline.is_expired(self.now);
        let mut all = vec![first];
        if is_final {
            for other in running.drain(..) {
                all.push(self.stop(other).await);
            }
        }
        // The receipt is made from the last attempt.
        all.sort_by_key(|ended| (ended.exchange.outcome.is_ok(), ended.attempt.number));
        if let Some(attempt) = self.current.take() {
            // A further attempt was waiting for its connection. The dial continues, and a later one can use it.
            let clock = StageClock::start(Stage::Connect, self.now);
            self.end_attempt(attempt, Exchange::superseded(clock, None, Certainty::NotSent), outgoing);
        }
        for Ended { attempt, before, exchange, late } in all {
            let latency = Arc::clone(&attempt.wait.latency);
            let began = attempt.wait.began;
            self.clock = before;
            self.end_attempt(attempt, exchange, outgoing);
            if let Some(late) = late {
                self.measure_late(latency, began, late);
            }
        }
    }

    fn ended(&self, running: Running<'p>, result: Result<Completed, TransportError>) -> Ended<'p> {
        Ended {
            attempt: running.attempt,
            before: running.before,
            exchange: self.exchange(result),
            late: None,
        }
    }

    /// Ends an attempt, because another one was confirmed or the deadline has come.
    async fn stop(&self, mut running: Running<'p>) -> Ended<'p> {
        let has_deadline_passed = self.deadline.is_expired(self.now);
        if has_deadline_passed || self.now - running.attempt.wait.began >= running.attempt.plan.end_within() {
            // At the deadline the transport ends it, after a last look into the socket.
            if !has_deadline_passed {
                running.response.expire();
            }
            let result = (&mut running.response).await;
            return self.ended(running, result);
        }
        // It has not used up its time, so this is no timeout, and no evidence against its broker.
        running.response.withdraw();
        let certainty = match (&mut running.response).now_or_never() {
            Some(Err(error)) if error.certainty() == Certainty::NotSent => Certainty::NotSent,
            Some(result) => return self.ended(running, result),
            None => Certainty::Unknown,
        };
        let Running { attempt, before, response, .. } = running;
        let carrier = Some((response.generation(), response.opaque()));
        let exchange = Exchange::superseded(response.stage_clock(), carrier, certainty);
        Ended { attempt, before, exchange, late: Some(response.abandon()) }
    }

    /// Records the latency of an attempt that was cut short when its `late` response comes. Otherwise its broker would
    /// look fast, and get a second copy of the next slow message as well.
    fn measure_late(&self, latency: Arc<BrokerLatency>, began: Instant, late: LateAnswer) {
        latency.lock().record_waiting(began);
        let limit = began.checked_add(self.deadline.budget());
        self.producer.client.tasks.spawn(async move {
            let response = until(limit, late.wait()).await.flatten();
            let now = Instant::now();
            match response {
                Some(_) => latency.lock().record_answer(began, now - began, now),
                None => latency.lock().record_no_answer(began, now),
            }
        });
    }
}

/// Describes the `running` attempts. `None` if there are none.
fn rival(running: &[Running<'_>]) -> Option<Rival> {
    let latest = &running.last()?.attempt;
    let brokers = running.iter().map(|it| it.attempt.wait.latency.broker.clone()).collect();
    Some(Rival { began: latest.wait.began, health: latest.health, brokers })
}

/// Waits for the end of one of the attempts, and returns its index and result. Cancel safe.
async fn first_ended(running: &mut [Running<'_>]) -> (usize, Result<Completed, TransportError>) {
    poll_fn(|context| {
        for (index, Running { response, .. }) in running.iter_mut().enumerate() {
            if let Poll::Ready(result) = response.poll_unpin(context) {
                return Poll::Ready((index, result));
            }
        }
        Poll::Pending
    })
    .await
}
