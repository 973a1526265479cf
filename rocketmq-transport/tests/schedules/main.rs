//! Thousands of random schedules in paused time. Whatever peers, connections, dials, signers, callers and
//! owners do, the invariants hold for every request.
//!
//! Each schedule comes from a seed, which a failure prints. A long run:
//!
//! ```text
//! SCHEDULES=200000 SCHEDULE_SEED=7 cargo test --release -p rocketmq-transport --features test-support --test schedules -- --include-ignored
//! ```

mod detection;
mod environment;
mod invariants;
mod noninterference;
#[path = "../support/observed_pipe.rs"]
mod observed_pipe;
mod peer;
mod plan;
mod rng;
mod run;
#[cfg(feature = "tls")]
mod storm;

use std::str::FromStr;

use crate::{
    invariants::check,
    plan::{ResponsePlan, Schedule},
    run::{Outcome, RequestResult, run},
};

#[test]
fn all_invariants_hold_in_a_short_series() {
    for seed in 1..=100 {
        run_checked(&Schedule::random(seed), seed);
    }
}

#[test]
#[ignore = "long: tests/run has it"]
fn all_invariants_hold_in_random_schedules() {
    for seed in seeds(2_000) {
        run_checked(&Schedule::random(seed), seed);
    }
}

#[test]
#[ignore = "long: tests/run has it"]
fn requests_that_wait_get_their_responses_although_most_others_are_abandoned() {
    for seed in seeds(150) {
        let schedule = Schedule::with_abandoned_requests(seed);
        let outcome = run_checked(&schedule, seed);
        for (plan, request) in schedule.requests.iter().zip(&outcome.requests) {
            let request = request.as_ref().expect("a checked request");
            let is_abandoned = plan.dropped.is_some() || plan.response == ResponsePlan::Never;
            let is_completed = matches!(request.result, RequestResult::Completed(_));
            assert!(
                is_abandoned || is_completed,
                "seed {seed}, no spurious failure: {plan:?} ended as {request:?}"
            );
        }
    }
}

/// Runs a schedule and checks the invariants.
fn run_checked(schedule: &Schedule, seed: u64) -> Outcome {
    // For the jitter of backoffs.
    fastrand::seed(seed);
    let outcome = run(schedule);
    let violations = check(schedule, &outcome);
    assert!(violations.is_empty(), "seed {seed} violates {violations:#?}\n{schedule:#?}");
    outcome
}

/// The seeds of a run: `default` of them, unless the environment says otherwise.
fn seeds(default: u64) -> std::ops::Range<u64> {
    let first = variable("SCHEDULE_SEED").unwrap_or(1);
    first..first + variable("SCHEDULES").unwrap_or(default)
}

fn variable<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is not a number: {text}")))
}
