//! The thresholds of a load. Most limits follow from the better Java in the same run.

use super::{
    loads::{Trouble, TroubleLoad},
    record::{LoadRecord, SenderRecord},
};
use crate::{
    quartiles::Quartiles,
    thresholds::{
        Check,
        Limit::{self, AtLeast, AtMost},
    },
};

pub(super) fn of(record: &LoadRecord) -> Vec<Check> {
    let load = record.load;
    let ours = record.ours();
    let mut checks = Vec::new();
    let mut add = |figure: &str, value: f64, limit: Limit| {
        checks.push(Check::new(format!("{}: {figure}", load.name), limit, Quartiles::of([value])));
    };
    // A busy machine slows Java most, which would loosen the limits below.
    let worst = record.senders.iter().map(SenderRecord::slow_share_before_trouble).fold(0.0, f64::max);
    add("any sender's share of slow sends before the fault", worst, AtMost(0.25));

    // Java has no limit on the sends in flight, so ours alone is overloaded by one.
    if load.max_in_flight == 0 {
        let threshold = within_noise(record.better_java(SenderRecord::failed));
        add("failed sends", ours.failed(), threshold);
    }
    if load.overload.is_some() {
        let share = ours.goodput() / load.capacity();
        add("confirmed share of the capacity", share, AtLeast(0.8));
    }
    add("wrong outcomes", ours.wrong_outcomes(), AtMost(0.0));

    // A sender that does not recover counts with the whole time for which it was watched.
    let recovery = ours.recovery().unwrap_or(load.after_trouble).as_secs_f64();
    add("seconds to recover", recovery, AtMost(load.drain_seconds() + NOISE_SECONDS));

    // If only one broker is slow, duplicates are the price of failover.
    if load.trouble.slows_all_brokers() {
        let threshold = within_noise(record.better_java(SenderRecord::duplicates));
        add("duplicates", ours.duplicates(), threshold);
    }
    if matches!(load.trouble, Trouble::Busy | Trouble::RefusedBurst) {
        let java = record.better_java(SenderRecord::requests_per_message);
        add("requests/message", ours.requests_per_message(), AtMost(2.0 * java));
    }
    if load.trouble == Trouble::QueuedBurst || load.overload.is_some() {
        // Without a failure, no send is in doubt.
        let share = if ours.failed() == 0.0 { 1.0 } else { ours.not_sent() / ours.failed() };
        add("share of failures that are `NotSent`", share, AtLeast(0.5));
    }
    checks
}

/// Stands for the thresholds of a load that has not run, whose limits are unknown.
pub(super) fn left_out(load: &TroubleLoad) -> Check {
    let mut check = Check::new(format!("{}: missed thresholds", load.name), AtMost(0.0), None);
    check.is_left_out = true;
    check
}

/// Allows two standard deviations of a count of random events, and one send for each broker that is in flight
/// when the trouble begins.
fn within_noise(count: f64) -> Limit {
    AtMost((count + 2.0 * count.sqrt() + 2.0).floor())
}

const NOISE_SECONDS: f64 = 2.0;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trouble::{
        loads::LOADS,
        record::{SendOutcome, tests::healthy},
    };

    fn missed(name: &str, senders: [SenderRecord; 3]) -> Vec<String> {
        let load = LOADS.into_iter().find(|load| load.name == name).unwrap();
        of(&LoadRecord { load, senders: senders.into() }).iter().filter_map(Check::failure).collect()
    }

    #[test]
    fn failures_may_exceed_those_of_the_better_java_only_by_the_noise() {
        let failing = |count: usize| {
            let mut sender = healthy();
            sender.sends[100..][..count].iter_mut().for_each(|send| send.outcome = SendOutcome::Failed);
            sender
        };
        for (counts, misses) in [([2, 0, 0], 0), ([3, 40, 0], 1), ([26, 16, 40], 0), ([27, 16, 40], 1)] {
            assert_eq!(missed("bothslow", counts.map(failing)).len(), misses, "{counts:?}");
        }
    }

    #[test]
    fn duplicates_fail_a_load_only_if_all_brokers_are_slow() {
        for (load, misses) in [("onefrozen", 0), ("bothfrozen", 1), ("link", 1)] {
            let mut ours = healthy();
            ours.sends.iter_mut().for_each(|send| send.stored_at.extend_from_within(..));
            assert_eq!(missed(load, [ours, healthy(), healthy()]).len(), misses, "{load}");
        }
    }

    #[test]
    fn an_outcome_that_the_brokers_contradict_fails_a_load() {
        let mut ours = healthy();
        ours.sends[0].outcome = SendOutcome::NotSent;
        ours.sends[1].stored_at.clear();
        let missed = missed("link", [ours, healthy(), healthy()]);
        assert_eq!(missed, ["link: wrong outcomes must be at most 0, but is 2.00"]);
    }
}
