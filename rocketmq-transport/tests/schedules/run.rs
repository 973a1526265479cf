//! Runs a schedule with one transport, in one runtime with paused time.

use std::{
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_transport::{
    CallOptions, Code, Completed, Request, RequestDeadline, StageClock, Transport, TransportError, Usage,
    Written, test_support::settle,
};
use tokio::{
    runtime::Builder,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use crate::{
    environment::{ConnectionLog, DialLog, Environment, ScheduledSigner, body, lock, peer_name},
    plan::{RequestKind, RequestPlan, Schedule, Shutdown},
};

#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) start: Instant,
    /// `None` for a request that did not end or whose task panicked.
    pub(crate) requests: Vec<Option<FinishedRequest>>,
    pub(crate) connections: Vec<ConnectionLog>,
    pub(crate) dials: Vec<DialLog>,
    /// When the close began, its limit, and when it returned.
    pub(crate) close: Option<(Instant, Duration, Instant)>,
    pub(crate) snapshots: Vec<UsageSnapshot>,
    /// When the owner of the transport begins to end it. Everything that ends by itself has ended by then,
    /// unless the schedule says otherwise.
    pub(crate) shutdown_at: Instant,
}

#[derive(Debug)]
pub(crate) struct UsageSnapshot {
    pub(crate) moment: Moment,
    pub(crate) usage: Usage,
    pub(crate) in_flight: usize,
    /// Whether the bytes of the client's whole budget could be acquired.
    pub(crate) budget_is_free: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// All requests have ended. Partial frames and tombstones may remain.
    RequestsEnded,
    /// Nothing may remain.
    TombstonesExpired,
}

#[derive(Debug)]
pub(crate) struct FinishedRequest {
    pub(crate) started: Instant,
    pub(crate) ended: Instant,
    pub(crate) result: RequestResult,
}

#[derive(Debug)]
pub(crate) enum RequestResult {
    Completed(Completed),
    Written(Written),
    Failed(TransportError),
    Dropped,
}

impl RequestResult {
    pub(crate) fn clock(&self) -> Option<&StageClock> {
        match self {
            Self::Completed(completed) => Some(&completed.clock),
            Self::Written(written) => Some(&written.clock),
            Self::Failed(error) => Some(error.stage_clock()),
            Self::Dropped => None,
        }
    }
}

/// One place for each request of the schedule, empty until the request has ended.
type FinishedRequests = Arc<Mutex<Vec<Option<FinishedRequest>>>>;

pub(crate) fn run(schedule: &Schedule) -> Outcome {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(run_in_runtime(Arc::new(schedule.clone())))
}

async fn run_in_runtime(schedule: Arc<Schedule>) -> Outcome {
    let start = Instant::now();
    let environment = Environment::new(&schedule);
    let transport = Transport::builder(schedule.config())
        .connector(Arc::clone(&environment) as _)
        .signer(Arc::new(ScheduledSigner(Arc::clone(&schedule))))
        .build()
        .expect("settings in range");
    let requests = FinishedRequests::default();
    let callers = spawn_callers(&transport, &schedule, &requests);
    let transport = (schedule.shutdown != Shutdown::Dropped).then_some(transport);

    let (at, limit) = match schedule.shutdown {
        Shutdown::ClosedAt { at, limit } => (at, limit),
        Shutdown::Closed | Shutdown::Dropped => (ALL_ENDED, 50),
    };
    sleep_until(start + Duration::from_millis(at)).await;
    let shutdown_at = Instant::now();
    let (mut snapshots, mut close) = (Vec::new(), None);
    if let Some(transport) = &transport {
        if schedule.shutdown == Shutdown::Closed && callers.iter().all(|caller| caller.is_finished()) {
            snapshots.push(snapshot(transport, &schedule, Moment::TombstonesExpired));
        }
        let limit = Duration::from_millis(limit);
        transport.close(limit).await;
        close = Some((shutdown_at, limit, Instant::now()));
    }
    for caller in callers {
        // A caller that panics or does not end leaves `None`, which the checks find.
        _ = timeout_at(start + MAX_DURATION, caller).await;
    }
    if let Some(transport) = transport {
        settle().await;
        snapshots.push(snapshot(&transport, &schedule, Moment::RequestsEnded));
        sleep(Duration::from_secs(5)).await;
        snapshots.push(snapshot(&transport, &schedule, Moment::TombstonesExpired));
    }
    settle().await;
    let log = mem::take(&mut *environment.log());
    let connections = log.connections.iter().map(|log| lock(log).clone()).collect();
    let requests = mem::take(&mut *lock(&requests));
    Outcome { start, requests, connections, dials: log.dials, close, snapshots, shutdown_at }
}

fn spawn_callers(
    transport: &Transport,
    schedule: &Schedule,
    requests: &FinishedRequests,
) -> Vec<JoinHandle<()>> {
    lock(requests).resize_with(schedule.requests.len(), || None);
    let callers = schedule.requests.iter().copied().enumerate().map(|(number, plan)| {
        let (transport, requests) = (transport.clone(), Arc::clone(requests));
        tokio::spawn(async move {
            sleep(Duration::from_millis(plan.at)).await;
            let finished = call(&transport, number, plan).await;
            lock(&requests)[number] = Some(finished);
        })
    });
    callers.collect()
}

async fn call(transport: &Transport, number: usize, plan: RequestPlan) -> FinishedRequest {
    let (started, ms) = (Instant::now(), Duration::from_millis);
    let deadline = plan.budget.map_or(RequestDeadline::never(), |budget| RequestDeadline::after(ms(budget)));
    let mut options = CallOptions::from(deadline);
    options.start_by = plan.start_by.map(|wait| started + ms(wait));
    (options.class, options.admission) = (plan.class, plan.admission);
    let peer = peer_name(plan.peer);
    let request = Request { code: Code(310), header: &(), body: body(number, plan.body).into() };
    let ended = async {
        let result = match plan.kind {
            RequestKind::Call => transport.call(&peer, request, options).await.map(RequestResult::Completed),
            RequestKind::Oneway => {
                transport.oneway(&peer, request, options).await.map(RequestResult::Written)
            }
        };
        result.unwrap_or_else(RequestResult::Failed)
    };
    let result = match plan.dropped {
        None => ended.await,
        Some(wait) => timeout_at(started + ms(wait), ended).await.unwrap_or(RequestResult::Dropped),
    };
    FinishedRequest { started, ended: Instant::now(), result }
}

fn snapshot(transport: &Transport, schedule: &Schedule, moment: Moment) -> UsageSnapshot {
    let budget_is_free = transport.retain(schedule.config().client_limit.bytes).is_ok();
    UsageSnapshot {
        moment,
        usage: transport.usage(),
        in_flight: transport.in_flight(usize::MAX).requests.len(),
        budget_is_free,
    }
}

/// Milliseconds until all deadlines, tombstones and stalled frames have ended.
const ALL_ENDED: u64 = 4_500;
/// Longer than any request takes.
const MAX_DURATION: Duration = Duration::from_secs(30);
