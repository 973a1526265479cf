//! Guarantees of all consumers for any schedule of members, brokers and operators:
//!
//! - A group gets every stored message from its first start on, and with `Latest` no older one of an old queue.
//! - A failed message comes again or becomes a dead letter, whatever the broker does with a send-back.
//! - A reset is followed in every state of a queue.
//! - I28: a healthy message is processed in bounded time, and never becomes a dead letter, whatever other messages do.
//! - I29: no consumer fails or waits because of another one of its client.
//!
//! A seed fixes the steps. The order of simultaneous events also depends on hashes and on the runtime, so a failure shows its history.
//! `SEEDS=17` or `SEEDS=0..500` in the environment chooses the seeds of the random schedules.

mod application;
mod judge;
mod member;
mod schedule;
mod simulation;

use std::{env, ops::Range};

use rocketmq_transport::test_support::LogSink;
use tracing::Level;

use self::{
    judge::Violation,
    schedule::{Age, Defect, Election, Hazard, Kind, QueueState, Reset, Schedule, Step},
    simulation::{Outcome, simulate},
};
use crate::{pull::scripted::SECOND, support::group_brokers::SendBacks};

/// Runs all schedules, and prints each one that fails with its history and the log of its clients.
fn check(schedules: impl IntoIterator<Item = Schedule>) {
    let mut failures = Vec::new();
    for schedule in schedules {
        let log = LogSink::install();
        let Outcome { violations, history } = simulate(&schedule);
        if !violations.is_empty() {
            let failure = format!("{:?}, seed {}: {violations:?}", schedule.kind, schedule.seed);
            eprintln!("{failure}\n{schedule:?}\n  {}\n", history.join("\n  "));
            for line in log.lines().iter().filter(|line| line.level <= Level::INFO) {
                eprintln!("  {} {:?}", line.message, line.fields);
            }
            failures.push(failure);
        }
    }
    assert!(failures.is_empty(), "these schedules fail:\n{}", failures.join("\n"));
}

fn check_seeds(kind: Kind) {
    check(seeds(SCHEDULES).map(|seed| Schedule::random(kind, seed, &Hazard::of(seed))));
}

fn check_steps(kinds: &[Kind], steps: &[Step]) {
    check(kinds.iter().map(|kind| Schedule::scripted(*kind, steps)));
}

pub(crate) fn seeds(default: u64) -> Range<u64> {
    let Ok(seeds) = env::var("SEEDS") else { return 0..default };
    let parse = |seed: &str| seed.parse::<u64>().expect("SEEDS is a number or a range");
    match seeds.split_once("..") {
        Some((first, end)) => parse(first)..parse(end),
        None => parse(&seeds)..parse(&seeds) + 1,
    }
}

const fn reset(state: QueueState, is_forward: bool) -> Step {
    Step::Reset(Reset { state, is_forward, is_pushed: false })
}

#[test]
fn unordered_members_keep_the_guarantees_in_any_schedule() {
    check_seeds(Kind::Group);
}

#[test]
fn ordered_members_keep_the_guarantees_in_any_schedule() {
    check_seeds(Kind::OrderedGroup);
}

#[test]
fn a_start_in_doubt_is_stored_before_it_returns() {
    check([28, 87].map(|seed| Schedule::random(Kind::Group, seed, &Hazard::of(seed))));
}

#[test]
fn a_pull_consumer_keeps_the_guarantees_in_any_schedule() {
    check_seeds(Kind::Pull);
}

#[test]
fn pop_consumers_keep_the_guarantees_in_any_schedule() {
    check_seeds(Kind::Pop);
}

#[test]
fn all_consumers_keep_the_guarantees_while_only_members_and_the_network_fail() {
    check(seeds(SCHEDULES / 8).flat_map(|seed| Kind::ALL.map(|kind| Schedule::random(kind, seed, &[]))));
}

#[test]
fn handlers_of_batches_keep_the_guarantees_in_any_schedule() {
    let random = |seed| Kind::ALL.map(|kind| Schedule::random(kind, seed, &[Hazard::SendBacks]));
    check(seeds(SCHEDULES / 4).flat_map(random).map(|schedule| Schedule { has_batches: true, ..schedule }));
}

#[test]
fn no_message_or_consumer_holds_up_the_others_in_any_schedule() {
    check(seeds(SCHEDULES / 8).flat_map(|seed| {
        Kind::ALL.map(|kind| {
            let mut schedule = Schedule::random(kind, seed, &[]);
            schedule.steps.insert(seed as usize % schedule.steps.len(), Step::Neighbour);
            schedule.steps.push(Step::Hang);
            schedule
        })
    }));
}

#[test]
fn a_queue_that_is_added_to_a_stopped_group_begins_at_its_first_stored_message() {
    check_steps(&Kind::ALL, &[Step::Settle, Step::StopGroup, Step::AddQueue("a", Age::Expired)]);
}

#[test]
fn a_start_while_the_master_is_down_delivers_no_old_message() {
    check_steps(&Kind::ALL, &[Step::Settle, Step::StopGroup, Step::Outage(30 * SECOND), Step::Join]);
}

#[test]
fn a_stopped_group_does_not_look_new_after_an_election() {
    let steps = [Step::Elect(Election { lost: 0, copies_offsets: false, stops_group: true })];
    check(Kind::ALL.map(|kind| Schedule { brokers: &["a"], ..Schedule::scripted(kind, &steps) }));
}

#[test]
fn a_new_master_that_the_route_still_lists_as_a_replica_is_checked_for_lost_messages() {
    let steps = [Step::Elect(Election { lost: 1, copies_offsets: true, stops_group: false })];
    check((0..3).map(|seed| Schedule { seed, ..Schedule::scripted(Kind::Pull, &steps) }));
}

#[test]
fn no_failed_message_is_lost_if_the_group_has_more_retry_queues_than_its_retry_topic() {
    check_steps(&[Kind::Group], &[Step::RetryQueues(4), Step::Send(40)]);
}

#[test]
fn a_group_without_retry_queues_has_retries_and_dead_letters() {
    check_steps(&[Kind::Group, Kind::OrderedGroup, Kind::Pop], &[Step::RetryQueues(0), Step::Send(40)]);
}

#[test]
fn a_broker_that_is_not_writable_prevents_no_dead_letter() {
    let steps = [Step::RefuseSendBacks(SendBacks::ReadOnly), Step::Send(60)];
    check_steps(&[Kind::Group, Kind::OrderedGroup, Kind::Pop], &steps);
}

#[test]
fn a_wrong_clock_does_not_move_the_start() {
    let schedules = Kind::ALL.map(|kind| Schedule::scripted(kind, &[Step::Send(8)]));
    check(schedules.map(|schedule| Schedule { has_wrong_clocks: true, ..schedule }));
}

#[test]
fn a_reset_moves_a_member_that_is_stuck_at_a_failing_message() {
    check_steps(&[Kind::OrderedGroup], &[reset(QueueState::Stuck, true)]);
}

#[test]
fn a_reset_is_followed_although_the_last_owners_held_pull_uses_it_up() {
    check_steps(&[Kind::Group, Kind::Pull], &[reset(QueueState::HandedOver, false)]);
}

#[test]
fn a_broker_that_refuses_the_group_ends_no_consumer() {
    check_steps(&Kind::ALL, &[Step::AddRefusingBroker(50 * SECOND)]);
}

#[test]
fn the_judge_finds_planted_faults_in_each_kind_of_consumer() {
    for (defect, step, expected) in [
        (Defect::RestartAtEnd, Step::StopGroup, Violation::Missed),
        (Defect::StartAtEarliest, Step::Send(1), Violation::Old),
        (Defect::AckOfFailures, Step::Send(12), Violation::FailureLost),
        (Defect::SwallowedReset, reset(QueueState::Idle, false), Violation::ResetIgnored),
        (Defect::DeadLettersOfSuccesses, Step::Send(1), Violation::GoodDeadLetter),
        (Defect::OneHandler, Step::Hang, Violation::HeldUp),
        (Defect::SharedHandlers, Step::Neighbour, Violation::Neighbour),
    ] {
        // The application of a pull consumer makes no dead letters, and an ordered queue has to wait.
        let is_possible = |kind: &Kind| {
            !matches!(
                (defect, kind),
                (Defect::DeadLettersOfSuccesses, Kind::Pull) | (Defect::OneHandler, Kind::OrderedGroup)
            )
        };
        for kind in Kind::ALL.into_iter().filter(is_possible) {
            let schedule = Schedule { defect: Some(defect), ..Schedule::scripted(kind, &[step]) };
            let Outcome { violations, history } = simulate(&schedule);
            assert!(violations.keys().eq([&expected]), "{schedule:?}: {violations:?} in {history:#?}");
        }
    }
}

/// For each kind of consumer.
const SCHEDULES: u64 = if cfg!(feature = "slow") { 400 } else { 8 };
