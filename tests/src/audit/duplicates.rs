//! Finds the cause of each duplicate: a second successful handler call for the same message and group.
//!
//! The evidence is which members made the two calls and when, which stored copy each call received, and what
//! the [`Timeline`] records for that member, broker and queue. A fault explains only the messages that were
//! handled just before or during it.

use std::collections::BTreeSet;

use super::{
    calls::{Call, Record, is_java},
    timeline::{Fault, FaultKind, Ownership, SECOND, Timeline},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The producer has stored two copies, and has reported an attempt with an unknown outcome.
    SentTwice,
    /// The broker checked an already committed transaction, and stored another copy for the response.
    CheckedAgain,
    /// An operator has moved the queue back to before the message.
    Rewound,
    /// The process of the earlier call was killed before its commit or ack.
    MemberKilled,
    /// The broker was killed before it had saved the commit or ack.
    BrokerKilled,
    /// The broker was frozen or down when it had to match a POP with its ack, at the end of the invisible
    /// time, or was killed before it had saved that match.
    AckOverlooked,
    /// A cut or a freeze delayed an ack, the return of a failed message, or the commit of a queue that then
    /// changed owner.
    Unreachable,
    /// Java's member has taken the queue without waiting for the commit of the previous owner.
    TakenByJava,
    /// The queue was taken from a Java member, which does not hold a lock while its final commit is pending.
    TakenFromJava,
}

#[derive(Debug)]
pub(super) struct Duplicate<'a> {
    pub(super) id: &'a str,
    pub(super) group: &'a str,
    /// The queue of the later call.
    pub(super) queue: String,
    pub(super) earlier: &'a Call,
    pub(super) later: &'a Call,
    pub(super) cause: Option<Cause>,
}

impl Duplicate<'_> {
    pub(super) fn cause_name(&self) -> String {
        self.cause.map_or_else(|| "without a cause".to_owned(), |cause| format!("{cause:?}"))
    }
}

/// All that is known of one message in one group.
#[derive(Clone, Copy)]
pub(super) struct MessageHistory<'a> {
    pub(super) id: &'a str,
    pub(super) topic: &'a str,
    pub(super) group: &'a str,
    /// The handler calls, ordered by start time.
    pub(super) calls: &'a [Call],
    /// The copies in the topic. A call at any other place received a copy from the retry topic.
    pub(super) copies: &'a [Record],
    pub(super) cause_of_copies: Option<Cause>,
    pub(super) timeline: &'a Timeline,
}

impl<'a> MessageHistory<'a> {
    pub(super) fn duplicates(self) -> impl Iterator<Item = Duplicate<'a>> {
        let handled = (0..self.calls.len()).filter(move |&index| !self.calls[index].has_failed);
        handled.skip(1).map(move |index| self.explain(index))
    }

    /// Explains the call at `index`, which is not the first.
    fn explain(self, index: usize) -> Duplicate<'a> {
        let later = &self.calls[index];
        let (earlier, cause) = match self.previous_read(index) {
            Some(earlier) => (earlier, self.read_again(earlier, later)),
            None => (&self.calls[index - 1], self.further_copy(index)),
        };
        Duplicate { id: self.id, group: self.group, queue: self.queue(later), earlier, later, cause }
    }

    /// The last call before `index` with the same copy and outcome. A call in the same ownership period takes
    /// precedence, because no hand-over can excuse that duplicate.
    fn previous_read(self, index: usize) -> Option<&'a Call> {
        let later = &self.calls[index];
        let reads = self.calls[..index]
            .iter()
            .filter(|it| it.place == later.place && it.has_failed == later.has_failed);
        reads.max_by_key(|earlier| self.has_kept_queue(earlier, later))
    }

    /// Why there is a further copy, in the topic or in the retry topic.
    fn further_copy(self, index: usize) -> Option<Cause> {
        let later = &self.calls[index];
        let handled = self.calls[..=index].iter().filter(|call| !call.has_failed);
        if BTreeSet::from_iter(handled.map(|call| call.place)).len() <= self.copies.len() {
            return self.cause_of_copies;
        }
        // A message that is read and failed twice is also retried twice.
        let mut failures = (0..index).filter(|&failed| self.calls[failed].has_failed);
        let repeated =
            failures.find_map(|failed| self.read_again(self.previous_read(failed)?, &self.calls[failed]));
        // Only a failure leads to a retry, and with POP also a missing ack.
        let mut origins =
            self.calls[..index].iter().filter(|call| call.has_failed || self.group == POP_GROUP);
        repeated
            .or_else(|| origins.find_map(|it| self.killed(it, later).or_else(|| self.unreachable(it, later))))
            .or_else(|| self.popped_at_kill(later))
            .or_else(|| self.calls[..index].iter().find_map(|it| self.ack_overlooked(it, later)))
    }

    /// A broker's timer releases a POP's checkpoint record a second before its ack. After the broker was
    /// paused, the record can look overdue while the ack is still pending (`PopReviveService`).
    fn ack_overlooked(self, earlier: &Call, later: &Call) -> Option<Cause> {
        let due = earlier.began + INVISIBLE;
        let has_fault = |kind: FaultKind, until: u64| {
            let mut faults = self.timeline.faults(earlier.broker(), due - 2 * IN_FLIGHT..=until);
            faults.any(|it| it.kind == kind && it.began <= later.began)
        };
        let matched = due + IN_FLIGHT;
        // A broker that is killed before saving its progress matches the record and the ack again after its
        // restart, when both are overdue.
        let is_explained = self.group == POP_GROUP
            && (has_fault(FaultKind::Frozen, matched) || has_fault(FaultKind::Killed, matched + SAVE));
        is_explained.then_some(Cause::AckOverlooked)
    }

    /// A broker that is killed during a POP keeps its delivery record but loses the offset. After restarting,
    /// it delivers the message both from the topic and as a retry. That retry is recognisable because it
    /// comes too early to result from the other delivery.
    fn popped_at_kill(self, later: &Call) -> Option<Cause> {
        let first = &self.calls[0];
        let mut faults =
            self.timeline.faults(later.broker(), first.began.saturating_sub(RECOVERY)..=first.began);
        let is_early = self.is_retry(first) || later.began < first.began + INVISIBLE - IN_FLIGHT;
        let is_explained =
            self.group == POP_GROUP && is_early && faults.any(|it| it.kind == FaultKind::Killed);
        is_explained.then_some(Cause::BrokerKilled)
    }

    /// Why a copy was read a second time.
    fn read_again(self, earlier: &Call, later: &Call) -> Option<Cause> {
        if self.is_rewound(earlier, later) {
            return Some(Cause::Rewound);
        }
        let killed = self.killed(earlier, later);
        if self.group == POP_GROUP {
            killed.filter(|&cause| cause == Cause::BrokerKilled)
        } else if self.has_kept_queue(earlier, later) {
            // The member knows its own position, so a broker's lost offsets do not explain the duplicate.
            None
        } else {
            killed.or_else(|| self.handed_over(earlier, later)).or_else(|| self.unreachable(earlier, later))
        }
    }

    fn is_rewound(self, earlier: &Call, later: &Call) -> bool {
        // A member learns of a reset with its next pull, and handles its buffer until then.
        let mut faults = self.timeline.faults(self.group, earlier.began.saturating_sub(COMMIT)..=later.began);
        faults.any(|fault| {
            let FaultKind::Rewound { queue, offset } = &fault.kind else { return false };
            *queue == self.queue(later) && *offset <= later.place.offset
        })
    }

    /// Looks for a kill of the broker or the member before the broker had saved the completion of `earlier`.
    fn killed(self, earlier: &Call, later: &Call) -> Option<Cause> {
        let is_killed = |name, within: u64| {
            let time = earlier.began..=later.began.min(earlier.ended + within);
            self.timeline.faults(name, time).any(|fault| fault.kind == FaultKind::Killed)
        };
        if is_killed(earlier.broker(), self.time_to_report(earlier) + SAVE) {
            Some(Cause::BrokerKilled)
        } else {
            is_killed(&earlier.member, self.time_to_report(earlier)).then_some(Cause::MemberKilled)
        }
    }

    /// How long after `call` its commit or ack can reach the broker. A cut or a freeze in that time delays it
    /// until after the fault.
    fn time_to_report(self, call: &Call) -> u64 {
        self.obstacles(call).map(|fault| fault.ended.saturating_sub(call.ended)).max().unwrap_or(0) + COMMIT
    }

    fn unreachable(self, earlier: &Call, later: &Call) -> Option<Cause> {
        self.obstacles(earlier).any(|fault| fault.began <= later.began).then_some(Cause::Unreachable)
    }

    /// The cuts and freezes between the member of `call` and its broker while the commit or ack was pending.
    /// Java's connections are never cut.
    fn obstacles(self, call: &Call) -> impl Iterator<Item = &'a Fault> {
        let time = call.began..=call.ended + COMMIT;
        let faults =
            self.timeline.faults(call.broker(), time.clone()).chain(self.timeline.faults(&call.member, time));
        faults
            .filter(|it| it.kind == FaultKind::Frozen || it.kind == FaultKind::Cut && !is_java(&call.member))
    }

    /// A hand-over involving Java explains calls whose commit was still pending, and calls that both owners
    /// make until their assignments agree.
    fn handed_over(self, earlier: &Call, later: &Call) -> Option<Cause> {
        let mut owners = [self.ownership(earlier)?, self.ownership(later)?];
        owners.sort_by_key(|ownership| ownership.began);
        let [old, new] = owners;
        let is_near =
            new.began.min(old.ended) <= earlier.ended + COMMIT && earlier.began <= new.began + RECOVERY;
        if old != new && is_near && is_java(&new.member) {
            Some(Cause::TakenByJava)
        } else if old != new && is_near && is_java(&old.member) {
            Some(Cause::TakenFromJava)
        } else {
            // A Java member may have owned the queue in between, and committed the earlier offset at which it
            // started.
            self.has_java_taken_between(earlier, later).then_some(Cause::TakenByJava)
        }
    }

    /// Whether a Java member became a third owner before the commit of `earlier` was due, and did not give up
    /// the queue before that call.
    fn has_java_taken_between(self, earlier: &Call, later: &Call) -> bool {
        let latest = later.began.min(earlier.ended + COMMIT);
        let of_calls = [self.ownership(earlier), self.ownership(later)];
        let mut others = self
            .timeline
            .ownerships(self.group, &self.queue(later))
            .filter(|&it| !of_calls.contains(&Some(it)));
        others.any(|it| is_java(&it.member) && it.began <= latest && earlier.began <= it.ended)
    }

    /// Whether one process of ours has made both calls without giving the queue up.
    fn has_kept_queue(self, earlier: &Call, later: &Call) -> bool {
        self.group != POP_GROUP
            && earlier.member == later.member
            && !is_java(&later.member)
            && self.ownership(earlier) == self.ownership(later)
            && !self
                .timeline
                .faults(&later.member, earlier.began..=later.began)
                .any(|it| matches!(it.kind, FaultKind::Killed | FaultKind::Left))
    }

    fn is_retry(self, call: &Call) -> bool {
        self.copies.iter().all(|copy| copy.place != call.place)
    }

    /// The ownership period in which `call` was made. The nearest period is used, because members report
    /// their queues slightly late.
    fn ownership(self, call: &Call) -> Option<&'a Ownership> {
        let all = self.timeline.ownerships(self.group, &self.queue(call));
        let own = all.filter(|it| *it.member == *call.member && it.began <= call.began + IN_FLIGHT);
        own.min_by_key(|it| call.began.abs_diff(call.began.clamp(it.began, it.ended.max(it.began))))
    }

    fn queue(self, call: &Call) -> String {
        let (broker, id) = call.place.queue;
        if self.is_retry(call) {
            format!("%RETRY%{}/{id}@{broker}", self.group)
        } else {
            format!("{}/{id}@{broker}", self.topic)
        }
    }
}

/// The group of `PopConsumer`s, whose position the broker keeps.
const POP_GROUP: &str = "pop";
/// The POP group's invisible time.
const INVISIBLE: u64 = 20 * SECOND;
/// Within this time of a change, all members have looked up the routes again.
const RECOVERY: u64 = 30 * SECOND + IN_FLIGHT;
/// The time that a request or a report may take on a busy machine.
const IN_FLIGHT: u64 = 2 * SECOND;
/// Consumers commit every 5 s.
const COMMIT: u64 = 5 * SECOND + IN_FLIGHT;
/// Brokers save their offsets every 5 s.
const SAVE: u64 = 5 * SECOND;

#[cfg(test)]
mod tests {
    use super::{Cause::*, *};
    use crate::audit::Ledger;

    /// The causes of the duplicates of `m`, which is stored at offset 5 of queue 0 at `x`.
    ///
    /// Times are seconds and end with `s`. `<time> <member> handled <offset>` is short for a call, also with
    /// `failed`.
    fn causes(run: &str) -> Vec<Option<Cause>> {
        let mut ledger = Ledger::new(&[("t", ["g", POP_GROUP])], &["x", "y"]);
        let sent = if run.contains("sent") { "" } else { "sent m t 9 1 - at x 0 5;" };
        for line in format!("{sent} stored m t 9 x 0 5; {run}").split(';') {
            let words = Vec::from_iter(line.split_whitespace().map(|word| {
                let seconds = word.strip_suffix('s').and_then(|number| number.parse::<u64>().ok());
                seconds.map_or_else(|| word.to_owned(), |seconds| (seconds * SECOND).to_string())
            }));
            let line = match &words[..] {
                [time, member, outcome, offset] if outcome != "owns" => {
                    format!("{time} {member} {outcome} m t 1 {time} x 0 {offset}")
                }
                _ => words.join(" "),
            };
            ledger.record(&line).expect(&line);
        }
        ledger.duplicates().map(|duplicate| duplicate.cause).collect()
    }

    /// Asserts that `run` has one duplicate with `cause`, and that each of the text `changes` leaves that
    /// duplicate unexplained.
    #[track_caller]
    fn assert_needs(cause: Cause, run: &str, changes: &[(&str, &str)]) {
        assert_eq!(causes(run), [Some(cause)]);
        for (evidence, other) in changes {
            assert_eq!(causes(&run.replace(evidence, other)), [None], "{other:?} for {evidence:?}");
        }
    }

    #[test]
    fn a_second_copy_needs_an_unknown_attempt_or_a_check_of_its_own() {
        let calls = "stored m t 9 x 0 6; 50s g.a handled 5; 51s g.a handled 6";
        assert_needs(
            SentTwice,
            &format!("sent m t 9 2 - at x 0 5; {calls}"),
            &[("9 2", "9 1"), ("handled 6", "handled 5")],
        );
        let checks = "sent m t 9 1 - transaction Commit Dropped; answered m x 0 1; answered m x 0 2";
        assert_needs(CheckedAgain, &format!("{checks}; {calls}"), &[("x 0 2", "x 0 1")]);
    }

    #[test]
    fn a_rewind_explains_only_its_group_queue_and_offsets() {
        let run = "50s g.a handled 5; fault 70s 70s rewound g t/0@x 4; 71s g.a handled 5";
        assert_needs(
            Rewound,
            run,
            &[("g t/0", "pop t/0"), ("t/0", "t/1"), ("x 4", "x 6"), ("70s", "30s"), ("70s", "72s")],
        );
    }

    #[test]
    fn a_kill_explains_only_the_last_calls_of_its_target() {
        let run = "50s g.a handled 5; fault 53s 53s killed a; 90s g.b handled 5";
        assert_needs(
            MemberKilled,
            run,
            &[("killed a", "killed b"), ("killed", "left"), ("53s", "60s"), ("53s", "49s")],
        );
        let run = "50s g.a handled 5; fault 59s 80s killed x; 90s g.b handled 5";
        assert_needs(BrokerKilled, run, &[("killed x", "killed y"), ("59s", "65s")]);
    }

    #[test]
    fn a_member_that_keeps_its_queue_has_no_cause_in_a_restart_or_a_cut() {
        let run = "1s g.a owns t/0@x; 50s g.a handled 5; fault 52s 80s killed x; 81s g.java owns t/0@x; 83s g.a handled 5";
        assert_eq!(causes(run), [None]);
        assert_eq!(causes(&run.replace("killed", "cut")), [None]);
    }

    #[test]
    fn a_hand_over_explains_recent_calls_and_only_with_java() {
        let run = |old, new| {
            format!(
                "1s {old} owns t/0@x; 50s {old} handled 5; 52s {new} owns t/0@x; 53s {old} owns; 53s {new} handled 5"
            )
        };
        let changes = [("g.java", "g.b"), ("50s", "40s"), ("t/0@x", "t/0@y")];
        assert_needs(TakenByJava, &run("g.a", "g.java"), &changes);
        assert_needs(TakenFromJava, &run("g.java", "g.a"), &changes);
    }

    #[test]
    fn a_name_server_restart_explains_nothing() {
        let run = "1s g.a owns t/0@x; fault 45s 51s killed name-server; 50s g.a handled 5; 55s g.a owns; \
                   65s g.b owns t/0@x; 66s g.b handled 5";
        assert_eq!(causes(run), [None]);
    }

    #[test]
    fn a_second_retry_has_the_cause_of_the_second_failure() {
        let run = "50s g.a failed 5; 51s g.a handled 0; fault 70s 70s rewound g t/0@x 4; 71s g.a failed 5; 72s g.a handled 1";
        assert_needs(Rewound, run, &[("x 4", "x 6"), ("71s g.a failed 5;", "")]);
    }

    #[test]
    fn a_retry_of_a_handled_message_needs_pop_and_a_fault() {
        let run = "50s pop.a handled 5; fault 50s 56s cut x; 71s pop.b handled 0";
        assert_needs(Unreachable, run, &[("pop.", "g."), ("cut x", "cut y"), ("50s 56s", "60s 66s")]);
        let run = "fault 30s 48s killed x; 50s pop.a handled 5; 51s pop.b handled 0";
        assert_needs(BrokerKilled, run, &[("pop.", "g."), ("51s", "71s"), ("30s 48s", "1s 9s")]);
        let run = "50s pop.a handled 5; fault 69s 74s frozen x; 76s pop.b handled 0";
        let changes = [
            ("pop.", "g."),
            ("frozen x", "frozen y"),
            ("frozen", "cut"),
            ("69s 74s", "60s 65s"),
            ("76s", "60s"),
        ];
        assert_needs(AckOverlooked, run, &changes);
    }

    #[test]
    fn only_a_kill_undoes_the_match_of_an_ack_and_only_until_it_is_saved() {
        let run = "50s pop.a handled 5; fault 73s 99s killed x; 100s pop.b handled 0";
        let changes = [("pop.", "g."), ("killed x", "killed y"), ("killed", "frozen"), ("73s", "78s")];
        assert_needs(AckOverlooked, run, &changes);
    }
}
