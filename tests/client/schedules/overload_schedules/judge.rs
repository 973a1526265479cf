//! The invariant checker for sends under failures and overload. It sees only the public API's results and the
//! requests that brokers received.

use std::time::Duration;

use rocketmq_client::{Attempt, SendError};
use rocketmq_transport::Certainty;

use super::{
    load::KEYS,
    records::{Call, SeenRequest, is_paused},
    schedule::{Bottleneck, Kind, Schedule, Trouble},
    workload::Workload,
};
use crate::support::network::MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// A send whose confirmation reaches the client within the deadline succeeds.
    ConfirmationIsHeard,
    /// A stall of the client causes no second request.
    StallRepeatsNothing,
    /// No hedged request goes to a broker that is evidently just as slow as the first.
    NoCopyToSlowBroker,
    /// A send succeeds if another broker is healthy, if the fault ends well before its deadline, or if a
    /// steady load is below capacity and leaves time for each response.
    NoNeedlessFailure,
    /// On a saturated link, at least half of the failures are `NotSent`.
    WaitingWorkIsWithdrawn,
    /// The last attempt of a receipt is stored, and a message that fails as `NotSent` or `Refused` is not.
    CertaintyIsTrue,
    /// No send fails before its deadline, unless its key's broker has been frozen for longer than that.
    NoEarlyEnd,
    /// No send outlasts its deadline.
    NoLateEnd,
    /// A key's confirmed messages are stored in order, and none overtakes a failed message unless the
    /// application resumes the key.
    KeysKeepOrder,
    /// Under sustained overload with time for each response, goodput is at least 80 % of the capacity.
    CapacityIsUsed,
    /// Receipts and errors list every request that a broker received.
    RequestsAreListed,
    /// Adding an identical second broker reduces the confirmed sends by at most 1 %.
    SecondBrokerDoesNoHarm,
    /// Once the fault has ended and its backlog could have drained, no send fails, and 90 % are fast.
    OverloadEnds,
}

pub(super) struct Violation {
    pub(super) rule: Rule,
    pub(super) text: String,
}

/// The violations of one run, ordered by their rules.
pub(super) fn violations(schedule: &Schedule, calls: &[Call]) -> Vec<Violation> {
    let judge = Judge { schedule, calls };
    let mut violations = Vec::new();
    for call in calls {
        let findings = [
            (Rule::ConfirmationIsHeard, judge.misses_confirmation(call)),
            (Rule::StallRepeatsNothing, schedule.trouble == Trouble::Stall && call.requests.len() > 1),
            (Rule::NoCopyToSlowBroker, judge.copies_to_slow_broker(call)),
            (Rule::NoNeedlessFailure, judge.fails_needlessly(call)),
            (Rule::CertaintyIsTrue, !has_true_certainty(call)),
            (Rule::NoEarlyEnd, judge.ends_early(call)),
            (Rule::NoLateEnd, judge.ends_late(call)),
            (Rule::RequestsAreListed, !lists_its_requests(call)),
        ];
        let broken = findings.into_iter().filter(|(_, is_broken)| *is_broken);
        violations.extend(broken.map(|(rule, _)| Violation { rule, text: call.to_string() }));
    }
    violations.extend(judge.check_withdrawals());
    violations.extend(judge.check_order());
    violations.extend(match schedule.trouble {
        Trouble::Steady(workload) => judge.check_goodput(&workload),
        _ => judge.check_recovery(),
    });
    violations.sort_by_key(|violation| violation.rule);
    violations
}

/// Compares a run against two identical brokers with the same run against one.
pub(super) fn compare_with_one_broker(at_two: &[Call], at_one: &[Call]) -> Option<Violation> {
    let confirmed = |calls: &[Call]| calls.iter().filter(|call| call.result.is_ok()).count();
    let with_two = confirmed(at_two);
    let with_one = confirmed(at_one);
    if with_two + with_one.div_ceil(100) >= with_one {
        return None;
    }
    let lost = at_two.iter().find(|call| call.result.is_err() && at_one[call.number].result.is_ok());
    let lost = lost.expect("both runs have the same calls");
    let text = format!("two brokers confirm {with_two} sends, and one confirms {with_one}; {lost}");
    Some(Violation { rule: Rule::SecondBrokerDoesNoHarm, text })
}

struct Judge<'a> {
    schedule: &'a Schedule,
    calls: &'a [Call],
}

impl Judge<'_> {
    fn deadline(&self, call: &Call) -> Duration {
        call.began + self.schedule.timeout
    }

    /// Whether the load exceeds the capacity. A loop that awaits each send cannot exceed it.
    fn is_overloaded(&self, workload: &Workload) -> bool {
        workload.load >= 1.0 && (!self.schedule.is_one_loop || self.schedule.kind.is_submitted())
    }

    /// Whether the timeout leaves time for each response. The first call also needs a route and connections.
    fn has_time(&self, workload: &Workload) -> bool {
        workload.time_needed(self.schedule) + 4 * self.schedule.round_trip + LAST_MOMENT
            < self.schedule.timeout
    }

    fn misses_confirmation(&self, call: &Call) -> bool {
        let deadline = self.deadline(call);
        call.result.is_err()
            && call.confirmed().is_some_and(|at| at + ROUNDING < deadline)
            && !self.fails_with_its_key(call)
    }

    /// Whether `call` failed together with an older message of its key, which it must not overtake.
    fn fails_with_its_key(&self, call: &Call) -> bool {
        let mut of_key = self.calls.iter().filter(|it| it.number % KEYS == call.number % KEYS);
        self.schedule.kind == Kind::SubmitWithKeys
            && of_key.any(|it| it.result.is_err() && it.rank < call.rank && it.ended == call.ended)
    }

    /// Whether `call` was refused while its key's broker had been silent beyond the timeout and 10 s.
    fn meets_long_outage(&self, call: &Call) -> bool {
        let schedule = self.schedule;
        let patience = schedule.timeout.max(Duration::from_secs(10));
        // The first unanswered request may already be on its way when the broker freezes.
        let silent_since = schedule.begins() - schedule.round_trip / 2;
        let long_outage = silent_since + patience..schedule.ends() + schedule.round_trip;
        (schedule.kind, schedule.trouble) == (Kind::SubmitWithKeys, Trouble::OneFrozen)
            && call.result.as_ref().is_err_and(|error| error.code_id() == "RMQ-C31")
            && long_outage.contains(&call.ended)
    }

    fn copies_to_slow_broker(&self, call: &Call) -> bool {
        if let Trouble::Steady(_) = self.schedule.trouble {
            // This rule relies on the timing of small requests, so it does not apply to steady workloads.
            return false;
        }
        call.requests.iter().any(|copy| {
            let is_waiting = |it: &&SeenRequest| it.began < copy.began && it.answered > copy.began + ROUNDING;
            let Some(first_began) = call.requests.iter().filter(is_waiting).map(|it| it.began).min() else {
                // This is the first request, or the earlier ones were refused.
                return false;
            };
            self.evident_delay(&copy.broker, copy.began) >= (copy.began - first_began) * 3 / 4
        })
    }

    /// The age at `now` of the oldest send still waiting for `broker`, ignoring sends that a later response
    /// has overtaken. Zero if there is none.
    fn evident_delay(&self, broker: &str, now: Duration) -> Duration {
        let requests = self.calls.iter().flat_map(|call| call.requests.iter().map(move |it| (call, it)));
        let (answered, waiting): (Vec<_>, Vec<_>) =
            requests.filter(|(_, it)| it.broker == broker).partition(|(_, it)| it.answered <= now + ROUNDING);
        // A broker that has responded to a later send may have recovered.
        let since = answered.iter().map(|(_, it)| it.began).max().unwrap_or_default();
        // The client need not remember a request beyond the first deadline of its messages.
        let is_expired = |began| {
            waiting.iter().any(|(call, it)| it.began == began && self.deadline(call) < now + ROUNDING)
        };
        let oldest =
            waiting.iter().map(|(_, it)| it.began).filter(|&at| at >= since && !is_expired(at)).min();
        now.saturating_sub(oldest.unwrap_or(now))
    }

    fn fails_needlessly(&self, call: &Call) -> bool {
        let Err(error) = &call.result else { return false };
        if is_paused(error) || self.fails_with_its_key(call) || self.meets_long_outage(call) {
            return false;
        }
        let schedule = self.schedule;
        let has_key = schedule.kind == Kind::SubmitWithKeys;
        let could_end = match schedule.trouble {
            // A burst exceeds the capacity, so some sends may fail.
            Trouble::Burst(..) => return false,
            Trouble::Steady(workload) => return !self.is_overloaded(&workload) && self.has_time(&workload),
            // A half message is not hedged, so it can fail until the producer has noticed the frozen broker.
            Trouble::OneFrozen
                if schedule.kind == Kind::Transaction
                    && call.began < schedule.begins() + schedule.time_to_notice() =>
            {
                schedule.recovered()
            }
            Trouble::OneFrozen if !has_key => return true,
            // A message with a key also waits for the earlier batches of its queue.
            Trouble::Slow(_) if has_key => schedule.recovered(),
            Trouble::Slow(delay) => call.began + delay + schedule.round_trip + LAST_MOMENT,
            Trouble::OneFrozen
            | Trouble::AllFrozen
            | Trouble::Busy
            | Trouble::NameServerDown
            | Trouble::NameServerFrozen
            | Trouble::Stall => schedule.recovered(),
        };
        could_end < self.deadline(call)
    }

    fn ends_early(&self, call: &Call) -> bool {
        let Err(error) = &call.result else { return false };
        if is_paused(error) || self.fails_with_its_key(call) || self.meets_long_outage(call) {
            return false;
        }
        call.ended + ROUNDING < self.deadline(call) - LAST_MOMENT
    }

    fn ends_late(&self, call: &Call) -> bool {
        self.schedule.trouble != Trouble::Stall && call.ended > self.deadline(call) + ROUNDING
    }

    fn check_order(&self) -> Option<Violation> {
        if self.schedule.kind != Kind::SubmitWithKeys {
            return None;
        }
        let mut calls = Vec::from_iter(self.calls);
        calls.sort_by_key(|call| call.rank);
        let mut last_position = [None; KEYS];
        let mut is_paused = [false; KEYS];
        for call in calls {
            let key = call.number % KEYS;
            if call.result.is_err() {
                is_paused[key] = !self.schedule.resumes_keys;
                continue;
            }
            let position = call.requests.iter().find(|it| it.is_stored()).map(|it| it.position);
            if is_paused[key] || position < last_position[key] {
                return Some(Violation { rule: Rule::KeysKeepOrder, text: call.to_string() });
            }
            last_position[key] = position;
        }
        None
    }

    /// Measures the second half of the load, in which the wait queues are full.
    fn check_goodput(&self, workload: &Workload) -> Option<Violation> {
        // Every send may wait for a sixteenth of its timeout before it is shed.
        let may_wait = workload.response_time(self.schedule) < self.schedule.timeout * 15 / 16;
        if !self.is_overloaded(workload) || !self.has_time(workload) || !may_wait {
            return None;
        }
        let schedule = self.schedule;
        let length = schedule.length / 2;
        let measured = schedule.ends() - length..schedule.ends();
        let receipts = self.calls.iter().filter(|call| call.result.is_ok());
        let confirmed = receipts.filter_map(Call::confirmed).filter(|at| measured.contains(at)).count();
        let share = confirmed as f64 / (workload.usable_capacity(schedule) * length.as_secs_f64());
        let errors = Vec::from_iter(self.calls.iter().filter_map(|call| call.result.as_ref().err()));
        let unknown = errors.iter().filter(|error| error.certainty() == Certainty::Unknown).count();
        let text = format!(
            "{share:.2} of the capacity is confirmed; {unknown} of {} failures are Unknown",
            errors.len()
        );
        println!("seed {}, {:?}: {text}", schedule.seed, schedule.kind);
        // A send that waits for a permit has no broker yet. If the latest response came from a fast one, the
        // send may keep its place, and then be too late for the slow one.
        let is_unequal = workload.is_one_slow && schedule.brokers > 1 && schedule.max_in_flight.is_some();
        (share < if is_unequal { 0.5 } else { 0.8 }).then_some(Violation { rule: Rule::CapacityIsUsed, text })
    }

    fn check_withdrawals(&self) -> Option<Violation> {
        let Trouble::Burst(Bottleneck::Link, _) = self.schedule.trouble else { return None };
        let failed = self.calls.iter().filter(|call| call.result.is_err());
        let (withdrawn, written): (Vec<_>, Vec<_>) = failed
            .partition(|call| call.result.as_ref().is_err_and(|it| it.certainty() == Certainty::NotSent));
        let failures = withdrawn.len() + written.len();
        if failures < MIN_FAILURES || withdrawn.len() >= written.len() {
            return None;
        }
        let example = written[written.len() / 2];
        let text = format!("{} of {failures} failures are NotSent; {example}", withdrawn.len());
        Some(Violation { rule: Rule::WaitingWorkIsWithdrawn, text })
    }

    fn check_recovery(&self) -> Option<Violation> {
        let recovered = self.schedule.recovered();
        let later = Vec::from_iter(self.calls.iter().filter(|call| call.called >= recovered));
        assert!(!later.is_empty(), "the load outlasts the trouble");
        // A message with a key waits for the request before its own.
        let quick = 250 * MS + 2 * self.schedule.round_trip;
        let slow = Vec::from_iter(
            later.iter().filter(|call| call.confirmed().is_none_or(|at| at > call.called + quick)),
        );
        let example = match later.iter().find(|call| call.result.is_err()) {
            Some(failed) => failed,
            None if slow.len() * 10 > later.len() && self.schedule.drains_at_capacity() => slow[0],
            None => return None,
        };
        let text = format!(
            "from {recovered:?} on, {} of {} sends are slow or fail; {example}",
            slow.len(),
            later.len()
        );
        Some(Violation { rule: Rule::OverloadEnds, text })
    }
}

pub(super) fn has_true_certainty(call: &Call) -> bool {
    match call.result.as_ref().map_err(SendError::certainty) {
        Ok(attempts) => {
            let Some(last) = attempts.last() else { return false };
            call.requests.iter().any(|request| request.is_of(last) && request.is_stored())
        }
        Err(Certainty::NotSent) => call.requests.is_empty(),
        Err(Certainty::Refused) => call.requests.iter().all(SeenRequest::is_refused),
        Err(_) => true,
    }
}

fn lists_its_requests(call: &Call) -> bool {
    let listed = call.attempts().len();
    let made = call.attempts().iter().map(Attempt::number).max().unwrap_or(0) as usize;
    // At most sixteen attempts are listed. Their numbers show how many were omitted.
    let left_out = if listed == 16 { made - listed } else { 0 };
    call.requests.iter().filter(|request| call.attempt_of(request).is_none()).count() <= left_out
}

/// Timer tolerance: the link's and the client's timers round up to a millisecond, and the two runtimes
/// alternate in 1 ms steps.
const ROUNDING: Duration = Duration::from_millis(3);
/// The producer begins no further attempt this close to the deadline.
const LAST_MOMENT: Duration = Duration::from_millis(50);
/// With fewer failures, the `NotSent` ratio is meaningless: the sockets alone hold a dozen requests, which
/// cannot be withdrawn.
const MIN_FAILURES: usize = 24;
