//! One producer with several flows of messages, which differ in topic, body size and deadline.
//!
//! A seed draws a [`Mix`] of one [`Shape`]. The main rule is that load shedding does no harm. To see what a
//! load does without shedding, it is run again with deadlines so distant that no send gives way.
//! [`results`] checks what the callers are told, and [`recovery`] has the series with a passing fault.

mod mix;
mod recovery;
mod results;
mod simulation;

use self::{
    mix::{Event, Flow, Method, Mix, Pace, Shape},
    simulation::{Run, simulate},
};
use super::{records::figures, schedule::SOCKET_BYTES};
use crate::{
    schedules::delivery_schedules::{replay_command, seeds},
    support::{network::MS, values::SECOND},
};

fn check(mixes: impl IntoIterator<Item = Mix>) {
    let mut failures = Vec::new();
    for mix in mixes {
        let run = simulate(&mix);
        figures(&run.calls).save(mix.seed, mix.label());
        for violation in [results::untruth(&mix, &run), violation(&mix, &run)].into_iter().flatten() {
            failures.push(format!("{mix:?}\n  replay: {}\n  {violation}", replay_command(mix.seed)));
        }
    }
    assert!(failures.is_empty(), "{} schedules fail:\n\n{}", failures.len(), failures.join("\n\n"));
}

fn violation(mix: &Mix, run: &Run) -> Option<String> {
    match mix.shape {
        Shape::Uploads | Shape::SlowTopic | Shape::Pause | Shape::Burst => shedding_does_no_harm(mix, run),
        Shape::DeadConnection => unwritten_sends_move(mix, run),
        Shape::StuckTopic => the_healthy_topic_keeps_its_rate(mix, run),
        Shape::OnewayOverload | Shape::Slowdown => an_overload_leaves_goodput(mix, run),
        Shape::Recovery => recovery::is_as_good_as_new(mix, run),
        Shape::Shutdown => None,
    }
}

/// A load that fails nothing without shedding fails almost nothing with it.
fn shedding_does_no_harm(mix: &Mix, run: &Run) -> Option<String> {
    let example = run.calls.iter().find(|call| call.result.is_err())?;
    let unshed = simulate(&mix.with_distant_deadlines());
    let shares =
        unshed.with_flows(mix).map(|(flow, call)| (call.ended - call.began).div_duration_f64(flow.timeout));
    let longest = shares.fold(0.0, f64::max);
    let failed = run.calls.iter().filter(|call| call.result.is_err()).count();
    let percent = 100.0 * failed as f64 / run.calls.len() as f64;
    let allowed = match longest {
        ..0.8 => 1.0,
        // A send cannot know that its turn will come at the last moment.
        ..1.0 => 10.0,
        _ => return None,
    };
    (percent > allowed).then(|| {
        format!(
            "{failed} sends fail, but without shedding the slowest takes {longest:.2} of its time; {example}"
        )
    })
}

/// Behind a connection that has died silently, only a send that was written, or that has no time to move,
/// fails.
fn unwritten_sends_move(mix: &Mix, run: &Run) -> Option<String> {
    // The write stalls once the socket is full, and may then hold up other requests for 3 s.
    let flow = &mix.flows[0];
    let Pace::Every(interval) = flow.pace else { unreachable!("the load is steady") };
    let in_socket = (SOCKET_BYTES / flow.body_bytes + 2) as u32;
    let moved = mix.event_at + in_socket * interval + 3 * SECOND + 4 * mix.round_trip;
    let failed = run.calls.iter().filter(|call| call.result.is_err());
    // The sends that move together have to wait for each other.
    let needless = Vec::from_iter(failed.filter(|call| call.began + flow.timeout / 2 > moved));
    (needless.len() > in_socket as usize).then(|| {
        format!("{} sends fail that could have moved; {}", needless.len(), needless[needless.len() - 1])
    })
}

/// The first flow is submitted at its own pace, whatever becomes of the other topic's messages.
fn the_healthy_topic_keeps_its_rate(mix: &Mix, run: &Run) -> Option<String> {
    let planned = mix.flows[0].times(mix).len();
    let confirmed = run.of_flow(0).filter(|call| call.result.is_ok() && call.ended <= mix.length).count();
    (confirmed * 10 < planned * 9).then(|| format!("{confirmed} of {planned} healthy messages are confirmed"))
}

/// In the second half of an overload, the first flow gets at least half of its share of the capacity.
fn an_overload_leaves_goodput(mix: &Mix, run: &Run) -> Option<String> {
    let measured = mix.length / 2..mix.length;
    let calls = Vec::from_iter(run.of_flow(0).filter(|call| measured.contains(&call.ended)));
    let possible = match (mix.event, mix.max_in_flight) {
        (Some(Event::Slowdown(delay)), Some(permits)) => {
            f64::from(permits) * (mix.length / 2).div_duration_f64(delay + mix.round_trip)
        }
        // A small send is written only if it is ahead of the next large one, and has not given way. With
        // large ones arriving at 1.5 times the capacity, that holds for a third.
        _ => calls.len() as f64 / 3.0,
    };
    let confirmed = calls.iter().filter(|call| call.result.is_ok()).count();
    ((confirmed as f64) < possible / 2.0)
        .then(|| format!("{confirmed} sends are confirmed, of {possible:.0} possible"))
}

/// Runs a scripted load, and asserts that at most `allowed` sends fail.
#[track_caller]
fn assert_fails_at_most(allowed: usize, mix: &Mix) {
    let run = simulate(mix);
    let failed = Vec::from_iter(run.calls.iter().filter(|call| call.result.is_err()));
    assert!(failed.len() <= allowed, "{} of {} fail; {}", failed.len(), run.calls.len(), failed[0]);
}

#[test]
fn sends_keep_the_rules_under_any_mixed_load() {
    check(seeds(16).map(Mix::random));
}

#[test]
fn uploads_do_not_fail_the_small_sends_beside_them() {
    let uploads = Flow { body_bytes: 2_000_000, pace: Pace::Tasks(2), ..Flow::small(MS) };
    let small = Flow { timeout: 500 * MS, ..Flow::small(50 * MS) };
    let mix = Mix::scripted(Shape::Uploads, [small, uploads]);
    assert_fails_at_most(0, &Mix { bandwidth: Some(12_500_000), ..mix });
}

#[test]
fn a_small_send_does_not_reserve_the_time_that_an_upload_takes_to_write() {
    let uploads = Flow { body_bytes: 80_000, timeout: 30 * SECOND, pace: Pace::Tasks(1), ..Flow::small(MS) };
    let small = Flow { timeout: 1_400 * MS, ..Flow::small(1_070 * MS) };
    let mix = Mix { length: 60 * SECOND, ..Mix::scripted(Shape::Uploads, [small, uploads]) };
    assert_fails_at_most(0, &Mix { bandwidth: Some(100_000), round_trip: 100 * MS, ..mix });
}

#[test]
fn a_slow_topic_does_not_fail_the_large_sends_of_another() {
    let slow = Flow { topic: mix::REFUNDS, ..Flow::small(100 * MS) };
    let large = Flow { body_bytes: 1_000_000, pace: Pace::Burst(20), ..Flow::small(MS) };
    let mix = Mix { event_at: 4 * SECOND, ..Mix::scripted(Shape::SlowTopic, [large, slow]) };
    assert_fails_at_most(0, &Mix { bandwidth: Some(12_500_000), refunds_delay: Some(2_500 * MS), ..mix });
}

#[test]
fn a_pause_below_the_capacity_fails_few_sends() {
    let mix = Mix::scripted(Shape::Pause, [Flow::small(SECOND / 120)]);
    let event = Some(Event::Pause(2_500 * MS));
    // Of 1,200, those that wait for more than four fifths of their timeout.
    assert_fails_at_most(12, &Mix { round_trip: 100 * MS, max_in_flight: Some(16), event, ..mix });
}

#[test]
fn a_burst_that_fits_into_a_short_timeout_fails_nothing() {
    let burst = Flow { timeout: 100 * MS, pace: Pace::Burst(240), ..Flow::small(MS) };
    let mix = Mix::scripted(Shape::Burst, [burst]);
    assert_fails_at_most(0, &Mix { round_trip: 4 * MS, max_in_flight: Some(16), ..mix });
}

#[test]
fn a_topic_whose_broker_is_down_or_slow_does_not_starve_a_healthy_one() {
    for is_one_loop in [true, false] {
        let healthy = Flow { method: Method::Submit { is_one_loop }, ..Flow::small(10 * MS) };
        let stuck = Flow { topic: mix::REFUNDS, body_bytes: 10_000, pace: Pace::Every(20 * MS), ..healthy };
        let mix = Mix { round_trip: 40 * MS, ..Mix::scripted(Shape::StuckTopic, [healthy, stuck]) };
        let down = Mix { event: Some(Event::RefundsDown), ..mix.clone() };
        check([down, Mix { refunds_delay: Some(2_500 * MS), ..mix }]);
    }
}

#[test]
fn an_overload_of_oneway_sends_leaves_room_for_ordinary_ones() {
    let oneway = Flow { method: Method::Oneway, body_bytes: 10_000, ..Flow::small(SECOND / 150) };
    let mix = Mix::scripted(Shape::OnewayOverload, [Flow::small(50 * MS), oneway]);
    check([Mix { bandwidth: Some(1_000_000), length: 20 * SECOND, ..mix }]);
}

#[test]
fn sends_move_away_from_a_connection_that_has_died_silently() {
    let flow = Flow { timeout: 30 * SECOND, body_bytes: 10_000, ..Flow::small(50 * MS) };
    let mix = Mix::scripted(Shape::DeadConnection, [flow]);
    // The socket holds a few requests.
    assert_fails_at_most(3, &Mix { event: Some(Event::DeadConnection), length: 40 * SECOND, ..mix });
}

#[test]
fn a_send_that_cannot_be_written_in_time_does_not_delay_the_next_round() {
    let flow = Flow { body_bytes: 200_000, pace: Pace::Rounds(2, 3 * SECOND), ..Flow::small(MS) };
    let mix = Mix { length: 60 * SECOND, round_trip: 50 * MS, ..Mix::scripted(Shape::Uploads, [flow]) };
    // The link has time for one send of each round. The first round has no estimate yet, and spoils the
    // second.
    assert_fails_at_most(21, &Mix { bandwidth: Some(100_000), ..mix });
}

#[test]
fn short_timeouts_leave_a_dead_connection_after_a_second() {
    let large = Flow { timeout: 500 * MS, body_bytes: 100_000, ..Flow::small(50 * MS) };
    for flow in [large, Flow { method: Method::Oneway, body_bytes: 10_000, ..large }] {
        let mix = Mix::scripted(Shape::DeadConnection, [flow]);
        assert_fails_at_most(21, &Mix { event: Some(Event::DeadConnection), ..mix });
    }
}

#[test]
fn an_overload_does_not_collapse_when_responses_become_slower() {
    let mix = Mix::scripted(Shape::Slowdown, [Flow::small(SECOND / 60)]);
    let mix = Mix { round_trip: 200 * MS, max_in_flight: Some(8), length: 40 * SECOND, ..mix };
    check([Mix { event: Some(Event::Slowdown(1_300 * MS)), event_at: 10 * SECOND, ..mix }]);
}
