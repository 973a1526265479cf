//! The invariant *true results*: what a producer reports agrees with what the brokers have seen.

use rocketmq_client::{SendError, SendErrorKind};
use rocketmq_transport::Certainty;

use super::{
    mix::{Event, Flow, Method, Mix},
    simulation::Run,
};
use crate::{
    schedules::overload_schedules::{
        judge::has_true_certainty,
        records::{Call, SeenRequest},
    },
    support::network::MS,
};

/// Describes the first result of `run` that is not true.
pub(super) fn untruth(mix: &Mix, run: &Run) -> Option<String> {
    run.with_flows(mix)
        .find_map(|(flow, call)| of_call(mix, run, flow, call).map(|text| format!("{text}: {call}")))
        .or_else(|| of_flush(mix, run))
        .or_else(|| of_shutdown(mix, run))
}

fn of_call(mix: &Mix, run: &Run, flow: &Flow, call: &Call) -> Option<&'static str> {
    if call.ended > call.began + flow.timeout + 3 * MS {
        return Some("a send outlasts its deadline");
    }
    let keeps_connection =
        !matches!(mix.event, Some(Event::DeadConnection | Event::RefundsDown | Event::Outage(_)))
            && run.later_connections[call.number] <= MAX_DRAINING;
    if flow.method == Method::Oneway && call.result.is_ok() {
        return (keeps_connection && call.requests.is_empty()).then_some("a written one-way message is lost");
    }
    if !has_true_certainty(call) {
        return Some("a wrong certainty");
    }
    let is_stored = call.requests.iter().any(SeenRequest::is_stored);
    if run.is_stored_late[call.number] {
        return (!is_stored).then_some("`late_outcome` reports a message that no broker has");
    }
    let is_unknown = call.result.as_ref().is_err_and(|error| error.certainty() == Certainty::Unknown);
    (flow.method != Method::Oneway && is_unknown && is_stored && keeps_connection)
        .then_some("`late_outcome` misses a response")
}

/// A flush succeeds if and only if each message that `submit` accepted was confirmed.
fn of_flush(mix: &Mix, run: &Run) -> Option<String> {
    let mut submitted = run.with_flows(mix).filter(|(flow, _)| matches!(flow.method, Method::Submit { .. }));
    let has_failure = submitted.any(|(_, call)| call.result.is_err() && !is_shut_out(call));
    (run.is_flushed == has_failure)
        .then(|| format!("`flush` succeeds: {has_failure}; a message has failed: {has_failure}"))
}

/// A shutdown counts the sends that it has waited for, and those that outlasted its bound.
fn of_shutdown(mix: &Mix, run: &Run) -> Option<String> {
    let report = run.shutdown.as_ref()?;
    // A send that ends at the same moment may count or not.
    let in_progress = |at| {
        let after = |at| run.calls.iter().filter(|call| !is_shut_out(call) && call.ended > at).count();
        after(at + 2 * MS)..=after(at - 2 * MS)
    };
    let at_start = in_progress(mix.length);
    let at_bound = in_progress(mix.length + mix.flows[0].timeout / 2);
    let is_true =
        at_start.contains(&(report.finished + report.unfinished)) && at_bound.contains(&report.unfinished);
    (!is_true)
        .then(|| format!("{at_start:?} sends were in progress, and {at_bound:?} at the bound: {report:?}"))
}

/// Whether a shutdown kept the producer from accepting the message.
fn is_shut_out(call: &Call) -> bool {
    call.began == call.ended
        && matches!(call.result.as_ref().map_err(SendError::kind), Err(SendErrorKind::Closed))
}

/// The transport keeps this many retired connections to a broker, and closes older ones.
const MAX_DRAINING: usize = 4;
