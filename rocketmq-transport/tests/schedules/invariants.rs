//! Checks the outcome of a schedule against the invariants. Each violation starts with the invariant's name.

use std::{collections::HashMap, fmt::Display, time::Duration};

use rocketmq_transport::{
    Admission, Certainty, CloseCause, RetirePolicy, RetireReason, Stage, TransportError, TransportErrorKind,
    WriteReport,
};
use tokio::time::Instant;

use crate::{
    environment::{self, DialResult},
    plan::{CONNECT_TIMEOUT, CutKind, ReadPlan, RequestKind, ResponsePlan, Schedule, Shutdown, SigningPlan},
    run::{FinishedRequest, Moment, Outcome, RequestResult},
};

/// Returns all violations.
pub(crate) fn check(schedule: &Schedule, outcome: &Outcome) -> Vec<String> {
    let mut checker =
        Checker { schedule, outcome, frames: sent_frames(schedule, outcome), violations: Vec::new() };
    assert_eq!(outcome.requests.len(), schedule.requests.len());
    for (number, request) in outcome.requests.iter().enumerate() {
        checker.check_ends_once(number);
        if let Some(request) = request {
            checker.check_not_sent_is_true(number, request);
            checker.check_response_in_time_completes(number, request);
            checker.check_failure_has_its_own_cause(number, request);
            checker.check_response_is_its_own(number, request);
            checker.check_healthy_peer_is_not_slowed(number, request);
            checker.check_ends_in_time(number, request);
            checker.check_stages_add_up(number, request);
            checker.check_does_not_start_too_late(number, request);
        }
    }
    checker.check_nothing_is_in_use();
    checker.check_shared_connections_stay_open();
    checker.check_shared_dials_continue();
    checker.check_close_ends_in_time();
    checker.violations
}

struct Checker<'a> {
    schedule: &'a Schedule,
    outcome: &'a Outcome,
    /// The frames of each request that were sent, partial ones included.
    frames: HashMap<usize, Vec<SentFrame>>,
    violations: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
struct SentFrame {
    first_byte: Instant,
    /// `None` if the frame is partial.
    last_byte: Option<Instant>,
}

impl Checker<'_> {
    /// Single outcome: every request ends exactly once, and its frame is sent at most once.
    fn check_ends_once(&mut self, number: usize) {
        if self.outcome.requests[number].is_none() {
            self.add("single outcome", number, "it did not end, or its task panicked");
        }
        let frames = self.frames.get(&number).map_or(0, Vec::len);
        if frames > 1 {
            self.add("single outcome", number, format_args!("{frames} frames were sent"));
        }
    }

    /// Truthful certainty: a request whose whole frame was sent does not fail with `NotSent`.
    fn check_not_sent_is_true(&mut self, number: usize, request: &FinishedRequest) {
        let RequestResult::Failed(error) = &request.result else { return };
        let decoded = self.outcome.connections.iter().any(|connection| connection.decoded.contains(&number));
        let frames = self.frames.get(&number).into_iter().flatten();
        let sent = frames.into_iter().any(|frame| frame.last_byte.is_some());
        if error.certainty() != Certainty::Unknown && (decoded || sent) {
            self.add("truthful certainty", number, format_args!("certainty {}: {error}", error.certainty()));
        }
    }

    /// No leaks: when all requests have ended, nothing is in use, and the whole budget is free.
    fn check_nothing_is_in_use(&mut self) {
        for snapshot in &self.outcome.snapshots {
            let peers = &snapshot.usage.peers;
            let used = peers.iter().flat_map(|peer| [peer.used, peer.control, peer.data, peer.long_poll]);
            let in_use = peers.iter().map(|peer| peer.pending + peer.queued).sum::<u64>()
                + used.map(|used| used.requests).sum::<u64>()
                + snapshot.usage.client.requests;
            let is_idle = snapshot.usage.is_idle() && snapshot.in_flight == 0 && snapshot.budget_is_free;
            if in_use > 0 || (snapshot.moment == Moment::TombstonesExpired && !is_idle) {
                self.violations.push(format!("no leaks: {snapshot:?}"));
            }
        }
    }

    /// No spurious failure: a call whose response was on its way before its end completes, whatever other
    /// requests do.
    fn check_response_in_time_completes(&mut self, number: usize, request: &FinishedRequest) {
        if let Some(at) = self.response_at(number)
            && !matches!(request.result, RequestResult::Completed(_))
            && (request.started..request.ended).contains(&at)
        {
            let at = self.since_start(at);
            self.add(
                "no spurious failure",
                number,
                format_args!("response at {at:?}, but it ended as {request:?}"),
            );
        }
    }

    /// No spurious failure: a request fails only because of its own deadline, caller, signer or peer, or the
    /// owner of the transport.
    fn check_failure_has_its_own_cause(&mut self, number: usize, request: &FinishedRequest) {
        let RequestResult::Failed(error) = &request.result else { return };
        let (plan, by) = (self.schedule.requests[number], request.ended);
        let reached = |at: Option<Instant>| at.is_some_and(|at| at <= by);
        let after = |wait: Option<u64>| wait.map(|wait| request.started + Duration::from_millis(wait));
        let has_cause = match error.kind() {
            TransportErrorKind::DeadlineExpired => reached(after(plan.budget)),
            TransportErrorKind::NotStarted => reached(after(plan.start_by)),
            TransportErrorKind::QueueSaturated(refusal) => {
                refusal.in_use + refusal.asked > refusal.limit && plan.admission == Admission::Refuse
            }
            TransportErrorKind::TooLarge(refusal) => refusal.asked > refusal.limit,
            TransportErrorKind::ConnectFailed(_) | TransportErrorKind::BackingOff { .. } => {
                self.dial_failed(plan.peer, by)
                    || self.connection_failed(plan.peer, by)
                    || self.is_silent(plan.peer, by)
            }
            TransportErrorKind::SigningFailed(_) => {
                matches!(plan.signing, SigningPlan::Fails | SigningPlan::FailsAfter(_))
            }
            TransportErrorKind::ConnectionLost(cause) => self.is_close_cause(cause, error, by),
            TransportErrorKind::Closed => reached(self.outcome.close.map(|(began, ..)| began)),
            _ => false,
        };
        if !has_cause {
            self.add(
                "no spurious failure",
                number,
                format_args!("no cause of its own at {:?}: {request:?}", self.since_start(by)),
            );
        }
    }

    /// Response matching: a response completes only its own request, and only after it was sent.
    fn check_response_is_its_own(&mut self, number: usize, request: &FinishedRequest) {
        let RequestResult::Completed(completed) = &request.result else { return };
        let other = environment::number(completed.response.body());
        if other != number || self.response_at(number).is_none_or(|at| at > request.ended) {
            self.add("response matching", number, format_args!("completed by the response to {other}"));
        }
    }

    /// Connection survival: a dropped request does not end its connection: if the peer is healthy, the
    /// connection stays open until the transport is closed.
    fn check_shared_connections_stay_open(&mut self) {
        let until = self.outcome.close.map_or(self.outcome.shutdown_at, |(began, ..)| began);
        for (place, connection) in self.outcome.connections.iter().enumerate() {
            let Some(dropped_at) = connection.dropped_at else {
                self.violations.push(format!("no leaks: connection {place} is still open"));
                continue;
            };
            let gets_response_at_once = |number: &usize| {
                let plan = self.schedule.requests[*number];
                let late = matches!(
                    plan.response,
                    ResponsePlan::Never | ResponsePlan::After(1..) | ResponsePlan::UnknownOpaqueFirst(1..)
                );
                plan.kind == RequestKind::Oneway || !late
            };
            let stays_open = self.schedule.peers[connection.peer].is_healthy()
                && self.schedule.settings.max_idle > 10_000
                && self.schedule.settings.opaques > self.schedule.requests.len() as u64
                && connection.decoded.iter().all(gets_response_at_once)
                && self.schedule.shutdown != Shutdown::Dropped;
            if stays_open && dropped_at < until {
                let at = self.since_start(dropped_at);
                self.violations
                    .push(format!("connection survival: connection {place} was dropped at {at:?}"));
            }
        }
    }

    /// Dial survival: a dial continues until its own limit, whichever of its callers are dropped.
    fn check_shared_dials_continue(&mut self) {
        let last = self.outcome.requests.iter().flatten().map(|request| request.ended).max();
        let shutdown = match self.schedule.shutdown {
            Shutdown::Dropped => last,
            Shutdown::Closed | Shutdown::ClosedAt { .. } => self.outcome.close.map(|(began, ..)| began),
        };
        for dial in &self.outcome.dials {
            let limit = dial.began + Duration::from_millis(CONNECT_TIMEOUT);
            if let Some((ended, DialResult::Dropped)) = dial.ended
                && ended < limit
                && shutdown.is_none_or(|shutdown| ended < shutdown)
            {
                self.violations.push(format!("dial survival: {dial:?} ended before its limit"));
            }
        }
    }

    /// Peer isolation: a request to a healthy peer takes as long as its signature and its response, whatever
    /// other peers do.
    fn check_healthy_peer_is_not_slowed(&mut self, number: usize, request: &FinishedRequest) {
        let plan = self.schedule.requests[number];
        let RequestResult::Completed(_) = &request.result else { return };
        let response = match plan.response {
            ResponsePlan::After(wait) | ResponsePlan::UnknownOpaqueFirst(wait) => wait,
            ResponsePlan::Twice(_) => 0,
            ResponsePlan::Never => return,
        };
        let signing = if let SigningPlan::After(signing) = plan.signing { signing } else { 0 };
        let expected = Duration::from_millis(signing + response) + 2 * TICK;
        let is_healthy = self.schedule.peers[plan.peer].is_healthy() && plan.admission == Admission::Refuse;
        let elapsed = request.ended - request.started;
        if is_healthy && elapsed > expected {
            self.add("peer isolation", number, format_args!("{elapsed:?} at a healthy peer: {request:?}"));
        }
    }

    /// Deadline: a request ends at its deadline, when its caller drops it, or at `start_by` if it has not
    /// started.
    fn check_ends_in_time(&mut self, number: usize, request: &FinishedRequest) {
        let plan = self.schedule.requests[number];
        let started = match &request.result {
            RequestResult::Failed(error) => error.stage() >= Stage::Writing,
            RequestResult::Completed(_) | RequestResult::Written(_) | RequestResult::Dropped => true,
        };
        let start_by = plan.start_by.filter(|_| !started);
        let Some(limit) = [plan.budget, plan.dropped, start_by].into_iter().flatten().min() else { return };
        if request.ended > request.started + Duration::from_millis(limit) + TICK {
            self.add("deadline", number, format_args!("limit {limit} ms: {request:?}"));
        }
    }

    fn check_close_ends_in_time(&mut self) {
        if let Some((began, limit, ended)) = self.outcome.close
            && ended > began + limit + TICK
        {
            self.violations
                .push(format!("deadline: a close with a limit of {limit:?} took {:?}", ended - began));
        }
    }

    /// Time accounting: the stages add up to the time that the caller waited.
    fn check_stages_add_up(&mut self, number: usize, request: &FinishedRequest) {
        let Some(clock) = request.result.clock() else { return };
        let sum = clock.stages().map(|(_, spent)| spent).sum::<Duration>();
        let waited = request.ended - request.started;
        if sum.abs_diff(clock.elapsed()) > TICK || sum.abs_diff(waited) > TICK {
            self.add("time accounting", number, format_args!("{sum:?} of {waited:?} in {clock:?}"));
        }
    }

    /// No late write: no first byte is sent after the deadline, `start_by` or the drop.
    fn check_does_not_start_too_late(&mut self, number: usize, request: &FinishedRequest) {
        let plan = self.schedule.requests[number];
        let limits = [plan.budget, plan.start_by, plan.dropped];
        let Some(limit) = limits.into_iter().flatten().min() else { return };
        let limit = (request.started + Duration::from_millis(limit)).min(request.ended);
        for frame in self.frames.get(&number).cloned().unwrap_or_default() {
            if frame.first_byte > limit {
                let at = self.since_start(frame.first_byte);
                self.add("no late write", number, format_args!("first byte sent at {at:?}: {request:?}"));
            }
        }
    }

    fn add(&mut self, invariant: &str, number: usize, violation: impl Display) {
        self.violations.push(format!("{invariant}: request {number}: {violation}"));
    }

    fn since_start(&self, at: Instant) -> Duration {
        at - self.outcome.start
    }

    /// When the response to a request was on its way.
    fn response_at(&self, number: usize) -> Option<Instant> {
        let responses = self.outcome.connections.iter().flat_map(|connection| &connection.responses);
        responses.filter(|(request, _)| *request == number).map(|(_, at)| *at).min()
    }

    fn dial_failed(&self, peer: usize, by: Instant) -> bool {
        self.outcome.dials.iter().filter(|dial| dial.peer == peer).any(|dial| match dial.ended {
            Some((at, DialResult::Failed)) => at <= by,
            Some((_, DialResult::Dropped)) | None => {
                dial.began + Duration::from_millis(CONNECT_TIMEOUT) <= by
            }
            Some((_, DialResult::Connected)) => false,
        })
    }

    /// Whether the peer has ended a connection, or does not read at once.
    fn connection_failed(&self, peer: usize, by: Instant) -> bool {
        let reads_at_once = self.schedule.peers[peer].reading == ReadPlan::AtOnce;
        let mut connections = self.outcome.connections.iter().filter(|connection| connection.peer == peer);
        connections.any(|connection| connection.cut.is_some_and(|(_, at)| at <= by) || !reads_at_once)
    }

    /// Whether two connections of the peer had requests and no response.
    fn is_silent(&self, peer: usize, by: Instant) -> bool {
        let silent = self.outcome.connections.iter().filter(|connection| {
            let has_response = connection.responses.iter().any(|(_, at)| *at <= by);
            let has_request = connection.opened <= by && !connection.decoded.is_empty();
            connection.peer == peer && has_request && !has_response
        });
        silent.count() >= 2
    }

    /// Whether the connection of a failed request was closed for the cause that the error has.
    fn is_close_cause(&self, cause: &CloseCause, error: &TransportError, by: Instant) -> bool {
        let place = error.generation().and_then(|generation| generation.get().checked_sub(1));
        let connection = place.and_then(|place| self.outcome.connections.get(place as usize));
        let Some(connection) = connection else { return false };
        let cut =
            |kinds: &[CutKind]| connection.cut.is_some_and(|(kind, at)| kinds.contains(&kind) && at <= by);
        let (peer, settings) = (&self.schedule.peers[connection.peer], &self.schedule.settings);
        match cause {
            CloseCause::EndOfStream => cut(&[CutKind::Fin, CutKind::HalfClose]),
            CloseCause::Io(_) => cut(&[CutKind::Fin, CutKind::Reset]),
            CloseCause::Malformed(_) => cut(&[CutKind::Garbage]),
            CloseCause::WriteStalled { .. } | CloseCause::FrameWriteTimeout { .. } => {
                peer.reading != ReadPlan::AtOnce
            }
            CloseCause::Retired(reason) => {
                let is_retired = match reason {
                    RetireReason::Silence => true,
                    RetireReason::Timeout => settings.retire == RetirePolicy::OnTimeout,
                    RetireReason::Idle => settings.max_idle < 10_000,
                    _ => false,
                };
                // A retired connection ends its requests only after `max_drain`.
                is_retired && connection.opened + Duration::from_millis(settings.max_drain) <= by
            }
            _ => false,
        }
    }
}

/// The sent frames by the number of their request. A partial frame without the number is left out.
fn sent_frames(schedule: &Schedule, outcome: &Outcome) -> HashMap<usize, Vec<SentFrame>> {
    let mut frames = HashMap::<_, Vec<_>>::new();
    for log in &outcome.connections {
        let at = |times: &[(usize, Instant)], byte: usize| {
            times[times.partition_point(|(bytes, _)| *bytes <= byte)].1
        };
        let started_at = match schedule.peers[log.peer].write_report {
            WriteReport::Exact => &log.sent_at,
            WriteReport::Offered => &log.offered_at,
        };
        let mut start = 0;
        while let Some(length) = word(&log.sent, start) {
            let end = start + 4 + length;
            let first_byte = at(started_at, start);
            let last_byte = (end <= log.sent.len()).then(|| at(&log.sent_at, end - 1));
            // The first byte of the second word is the header encoding.
            let body = word(&log.sent, start + 4).map(|header| start + 8 + (header & 0x00FF_FFFF));
            if let Some(number) = body.and_then(|body| word(&log.sent, body)) {
                frames.entry(number).or_default().push(SentFrame { first_byte, last_byte });
            }
            start = end;
        }
    }
    frames
}

fn word(bytes: &[u8], at: usize) -> Option<usize> {
    let word = bytes.get(at..at + 4)?;
    Some(u32::from_be_bytes(word.try_into().expect("four bytes")) as usize)
}

/// The resolution of timers.
const TICK: Duration = Duration::from_millis(1);
