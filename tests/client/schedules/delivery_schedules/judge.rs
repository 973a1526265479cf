//! What a group owes for each message, whichever kind of consumer it has.
//!
//! A message is named by the index of its first record in the log. Duplicates are no violation.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Violation {
    /// A message from after the start of the group was never delivered.
    Missed,
    /// A message of an old queue from before the start was delivered.
    Old,
    /// A failed message has neither come again nor become a dead letter.
    FailureLost,
    /// I28: a message that has never failed itself has become a dead letter.
    GoodDeadLetter,
    /// I28: a healthy message waits for another one whose handler hangs.
    HeldUp,
    /// I29: a consumer fails or waits because of another one of its client.
    Neighbour,
    ResetIgnored,
    /// A consumer has ended, has not started, or does not commit.
    NoProgress,
    /// A request that brokers must never get.
    BadRequest,
}

/// Whether the group has to get a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    Required,
    Optional,
    Forbidden,
}

#[derive(Debug)]
struct Message {
    duty: Duty,
    has_failed: bool,
    /// It was processed, or became a dead letter after a failure.
    is_settled: bool,
}

#[derive(Debug)]
pub(super) struct Judge {
    began: Instant,
    messages: BTreeMap<usize, Message>,
    /// The messages that have to be delivered, because a reset has moved the group before them.
    replays: BTreeSet<usize>,
    /// The records that must not be delivered, because a reset has moved the group past them. Their copies may.
    passed: BTreeSet<usize>,
    /// The first case of each kind.
    pub(super) violations: BTreeMap<Violation, String>,
    pub(super) history: Vec<String>,
}

impl Judge {
    pub(super) fn new() -> Self {
        let (messages, replays, passed, violations, history) = Default::default();
        Self { began: Instant::now(), messages, replays, passed, violations, history }
    }

    pub(super) fn note(&mut self, event: impl Display) {
        self.history.push(format!("{:?} {event}", self.began.elapsed()));
    }

    pub(super) fn report(&mut self, violation: Violation, case: String) {
        self.note(format!("VIOLATION {violation:?}: {case}"));
        self.violations.entry(violation).or_insert(case);
    }

    pub(super) fn stored(&mut self, message: usize, duty: Duty) {
        self.messages.insert(message, Message { duty, has_failed: false, is_settled: false });
    }

    /// Makes a message optional.
    pub(super) fn excuse(&mut self, message: usize) {
        self.message(message).duty = Duty::Optional;
        self.replays.remove(&message);
    }

    /// Permits a message that was forbidden or passed by a reset.
    pub(super) fn permit(&mut self, message: usize) {
        self.passed.remove(&message);
        if self.message(message).duty == Duty::Forbidden {
            self.excuse(message);
        }
    }

    pub(super) fn expect_replay(&mut self, message: usize) {
        self.permit(message);
        self.replays.insert(message);
    }

    /// Forbids records that a reset has passed.
    pub(super) fn forbid_passed(&mut self, records: &[usize]) {
        self.passed.extend(records);
    }

    /// Forgets the resets so far, because the offsets that consumers find may be older than they.
    pub(super) fn forget_passed(&mut self) {
        self.passed.clear();
    }

    pub(super) fn delivered(&mut self, message: usize, record: usize) {
        self.replays.remove(&message);
        if self.message(message).duty == Duty::Forbidden {
            self.report(Violation::Old, format!("{message} is from before the start"));
        } else if self.passed.contains(&record) {
            self.report(Violation::ResetIgnored, format!("{message} comes although a reset has passed it"));
        }
    }

    pub(super) fn processed(&mut self, message: usize) {
        self.message(message).is_settled = true;
    }

    pub(super) fn failed(&mut self, message: usize) {
        self.message(message).has_failed = true;
    }

    pub(super) fn dead_letter(&mut self, message: usize) {
        if !self.message(message).has_failed && !self.violations.contains_key(&Violation::GoodDeadLetter) {
            self.report(Violation::GoodDeadLetter, format!("{message} is a dead letter without a failure"));
        }
        self.message(message).is_settled = true;
    }

    /// How many of `messages` are neither processed nor dead letters.
    pub(super) fn unsettled(&self, messages: &[usize]) -> usize {
        messages.iter().filter(|message| !self.messages[message].is_settled).count()
    }

    /// What the group still owes.
    pub(super) fn debts(&self) -> Vec<(Violation, String)> {
        let open = self.messages.iter().filter(|(_, it)| it.duty == Duty::Required && !it.is_settled);
        let (failed, missed): (Vec<_>, Vec<_>) = open.partition(|(_, it)| it.has_failed);
        let names = |messages: Vec<(&usize, _)>| messages.into_iter().map(|(name, _)| *name).collect();
        let debts: [(_, Vec<_>, _); 3] = [
            (Violation::Missed, names(missed), "never delivered"),
            (Violation::FailureLost, names(failed), "failed, and neither processed nor dead letters"),
            (Violation::ResetIgnored, self.replays.iter().copied().collect(), "not delivered after a reset"),
        ];
        let debts = debts.into_iter().filter(|(_, messages, _)| !messages.is_empty());
        debts.map(|(violation, messages, text)| (violation, format!("{text}: {messages:?}"))).collect()
    }

    fn message(&mut self, message: usize) -> &mut Message {
        self.messages.get_mut(&message).expect("a message of the schedule")
    }
}
