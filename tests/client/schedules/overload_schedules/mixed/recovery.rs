//! The invariant *as good as new*: once a fault has ended, a producer that lived through it does no worse
//! than one that never met it.

use std::time::Duration;

use super::{
    check,
    mix::{Event, Flow, Method, Mix, Pace, Shape},
    simulation::{Run, simulate},
};
use crate::{
    schedules::{
        delivery_schedules::{seeded::stream, seeds},
        overload_schedules::{
            records::figures,
            schedule::{HEADER_BYTES, SOCKET_BYTES},
            workload::log_uniform,
        },
    },
    support::{network::MS, values::SECOND},
};

/// Compares `run` with the same load without its fault.
pub(super) fn is_as_good_as_new(mix: &Mix, run: &Run) -> Option<String> {
    // The load repeats itself, so a short run shows all of it.
    let fresh = simulate(&Mix { event: None, length: 3 * mix.flows[0].timeout, ..mix.clone() });
    if let Some(call) = fresh.calls.iter().find(|call| call.result.is_err()) {
        return Some(format!("a send fails without any fault: {call}"));
    }
    let later = &run.calls[run.calls.partition_point(|call| call.called < recovered_at(mix))..];
    assert!(!later.is_empty(), "the load outlasts the recovery: {mix:?}");
    let [old, new] = [later, &fresh.calls].map(figures);
    if old.failed_sends > 0 || old.time > new.time * 3 / 2 + 2 * mix.round_trip {
        return Some(format!(
            "{} sends after the recovery have {old:?}; a new producer has {new:?}",
            later.len()
        ));
    }
    a_waiting_round_uses_its_time(mix, run, &fresh)
}

/// A round that waits for a suspended broker succeeds if the broker resumes in time for it.
fn a_waiting_round_uses_its_time(mix: &Mix, run: &Run, fresh: &Run) -> Option<String> {
    let flow = &mix.flows[0];
    // The manual states that a send which waits for `max_in_flight` can fail in this case.
    let (Pace::Rounds(..), Some(Event::Suspension(time)), None) = (flow.pace, mix.event, mix.max_in_flight)
    else {
        return None;
    };
    if run.later_connections[0] > 1 {
        // After further unresponsive connections, the round may have to wait for a reconnect backoff.
        return None;
    }
    let round = fresh.calls.iter().map(|call| call.ended - call.called).max()?;
    let possible_at = mix.event_at + time + 3 * (round + mix.round_trip);
    let mut failed = run.calls.iter().filter(|call| call.result.is_err());
    let call = failed.find(|call| call.began + flow.timeout > possible_at)?;
    Some(format!("a send fails beside an idle broker: {call}"))
}

/// When the fault has ended, its last sends have expired, and the longest reconnect backoff has passed.
fn recovered_at(mix: &Mix) -> Duration {
    let flow = &mix.flows[0];
    let (Pace::Every(interval) | Pace::Rounds(_, interval)) = flow.pace else {
        unreachable!("it is periodic")
    };
    let fault = match mix.event {
        Some(Event::Pause(time) | Event::Suspension(time) | Event::Outage(time)) => time,
        // One-way sends notice a dead connection only once its socket is full.
        _ => (SOCKET_BYTES / flow.body_bytes + 1) as u32 * interval,
    };
    mix.event_at + fault + 2 * flow.timeout + 5 * SECOND
}

/// Draws a load of at most half the link's capacity, and a fault.
fn draw(seed: u64) -> Mix {
    let rng = &mut stream(seed, "recovery");
    let timeout = log_uniform(rng, 300.0..30_000.0) as u32 * MS;
    // From an eighth of a socket's buffer to six buffers.
    let body_bytes = log_uniform(rng, 2e3..1e5) as usize;
    let per_timeout = rng.u32(8..40);
    let pace = if rng.bool() {
        Pace::Every(timeout / per_timeout)
    } else {
        Pace::Rounds(per_timeout as usize, timeout)
    };
    let load = f64::from(per_timeout * (body_bytes as u32 + HEADER_BYTES)) / timeout.as_secs_f64();
    let flow = Flow { body_bytes, timeout, pace, ..Flow::small(MS) };
    let oneway = Flow { method: Method::Oneway, ..flow };
    let flows = match seed % 4 {
        0 => vec![flow],
        1 => vec![oneway],
        2 => vec![oneway, Flow { timeout, ..Flow::small(timeout / 20) }],
        // `submit` waits during a fault, so a steady load would pile up in front of it.
        _ => vec![Flow {
            method: Method::Submit { is_one_loop: false },
            pace: Pace::Rounds(per_timeout as usize, timeout),
            ..flow
        }],
    };
    // A late response is awaited for a minute.
    let time = timeout.max(SECOND).mul_f64(log_uniform(rng, 0.5..6.0)).min(50 * SECOND);
    let event = match rng.u32(..6) {
        0 => Event::Pause(time),
        1 => Event::Outage(time),
        2 => Event::DeadConnection,
        _ => Event::Suspension(time),
    };
    until_recovered(Mix {
        seed,
        round_trip: (timeout.as_millis() as f64 * log_uniform(rng, 0.0005..0.01)).ceil() as u32 * 2 * MS,
        // `submit` needs 100 kB/s.
        bandwidth: Some((load / log_uniform(rng, 0.02..0.5)).max(1e5) as u32),
        max_in_flight: (rng.u32(..4) == 0).then(|| rng.u32(4..32)),
        has_dead_broker: rng.u32(..3) == 0,
        event: Some(event),
        event_at: timeout.mul_f64(1.0 + rng.f64()),
        ..Mix::scripted(Shape::Recovery, flows)
    })
}

fn until_recovered(mix: Mix) -> Mix {
    Mix { length: recovered_at(&mix) + 4 * mix.flows[0].timeout, ..mix }
}

/// A broker behind a link of 20 Mbit/s that is suspended once.
fn suspended(time: Duration, flows: impl Into<Vec<Flow>>) -> Mix {
    let mix = Mix::scripted(Shape::Recovery, flows);
    until_recovered(Mix { bandwidth: Some(2_500_000), event: Some(Event::Suspension(time)), ..mix })
}

#[test]
fn a_producer_tells_the_truth_and_recovers_from_any_trouble() {
    check(seeds(16).map(draw).flat_map(|mix| {
        let length = mix.event_at + mix.flows[0].timeout;
        [Mix { shape: Shape::Shutdown, length, ..mix.clone() }, mix]
    }));
}

#[test]
fn late_outcomes_settle_after_a_suspension_that_has_filled_the_socket() {
    check([suspended(8 * SECOND, [Flow { body_bytes: 10_000, ..Flow::small(20 * MS) }])]);
}

#[test]
fn written_oneway_messages_reach_a_broker_that_was_suspended() {
    let oneway = Flow { method: Method::Oneway, body_bytes: 2_000, ..Flow::small(20 * MS) };
    // Exactly one ordinary send is ahead of them.
    check([suspended(8 * SECOND, [oneway, Flow::small(SECOND)])]);
}

#[test]
fn bursts_of_oneway_sends_recover_from_a_suspension() {
    let pace = Pace::Rounds(100, SECOND);
    let mix =
        suspended(5 * SECOND, [Flow { method: Method::Oneway, body_bytes: 10_000, pace, ..Flow::small(MS) }]);
    check([None, Some(8)].map(|max_in_flight| Mix { max_in_flight, ..mix.clone() }));
    let calls = simulate(&mix).calls;
    assert!(
        calls.iter().rev().take(100).all(|call| call.attempts().len() == 1),
        "no send gives way any more"
    );
}

#[test]
fn a_round_that_has_waited_for_a_suspended_broker_is_confirmed() {
    let flow = Flow { body_bytes: 10_000, pace: Pace::Rounds(100, SECOND), ..Flow::small(MS) };
    check([Mix { bandwidth: Some(12_500_000), ..suspended(5 * SECOND, [flow]) }]);
}

#[test]
fn the_slow_responses_at_the_end_of_a_suspension_do_not_keep_a_round_waiting() {
    check([draw(300)]);
}
