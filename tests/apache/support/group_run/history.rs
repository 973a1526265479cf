//! What was sent to a group and what its members have printed, and the checks on both.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
};

use rocketmq_tests::apache::Dumped;

use super::{MAX_ATTEMPTS, Mode, QUEUES, traffic::Sent};
use crate::support::audit::Audit;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The members that should have a share of the queues.
    pub(crate) members: BTreeSet<String>,
    pub(super) sent: Vec<Sent>,
    /// By message id.
    calls: HashMap<String, Vec<Call>>,
    assignments: BTreeMap<String, Vec<String>>,
    reassigned_at: u128,
}

/// A call of a handler that has returned.
#[derive(Debug)]
struct Call {
    member: String,
    topic: String,
    attempt: u32,
    has_failed: bool,
    began: u128,
    ended: u128,
}

/// The result of a run that has lost nothing.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    sent: usize,
    /// Successful calls after the first one of a message.
    pub(crate) duplicates: usize,
    failed: usize,
    dead_letters: usize,
    /// Messages that failed in one language and had their last attempt in another one.
    pub(crate) passed_on: BTreeMap<String, usize>,
}

impl History {
    pub(super) fn record(&mut self, line: &str) {
        let time = |text: &str| text.parse::<u128>().expect("a time");
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [at, member, "owns", ref queues @ ..] => {
                self.reassigned_at = self.reassigned_at.max(time(at));
                // Go's member does not name the broker of a queue.
                let queues = queues.iter().filter_map(|queue| queue.split('@').next());
                self.assignments.insert(member.to_owned(), queues.map(ToString::to_string).collect());
            }
            [at, member, outcome @ ("handled" | "failed"), id, topic, attempt, began, ..] => {
                self.calls.entry(id.to_owned()).or_default().push(Call {
                    member: member.to_owned(),
                    topic: topic.to_owned(),
                    attempt: attempt.parse().expect("a number"),
                    has_failed: outcome == "failed",
                    began: time(began),
                    ended: time(at),
                });
            }
            [_, member, "left"] => assert!(self.members.remove(member), "{line}"),
            _ => eprintln!("a member has printed: {line}"),
        }
    }

    /// Checks that each queue has delivered since `since` and the last change of an assignment, and only to
    /// its owner.
    pub(super) fn check_settled(&self, since: u128) -> Result<(), String> {
        let (owners, since) = (self.owners()?, since.max(self.reassigned_at));
        let mut served = BTreeSet::new();
        for (sent, calls) in self.wanted().rev().take_while(|(sent, _)| sent.at > since) {
            for call in calls.iter().filter(|call| call.attempt == 1) {
                if owners.get(&*sent.queue) != Some(&&*call.member) {
                    return Err(format!("{sent:?} had {call:?}, but the owners are {owners:?}"));
                }
                served.insert(&sent.queue);
            }
        }
        ensure(served.len() == QUEUES as usize, || format!("only {served:?} of {owners:?} have delivered"))
    }

    /// Checks that the owner of the retry queue has handled a message, and given up another, that each other
    /// language had failed.
    pub(crate) fn check_retries_passed_on(&self) -> Result<(), String> {
        let owners = self.owners()?;
        let owner = owners.iter().find(|(queue, _)| is_retry_queue(queue));
        let to = language(owner.ok_or("the retry queue has no owner")?.1);
        let passed: BTreeSet<_> = self.passed_on().collect();
        let mut others = self.members.iter().map(|member| language(member)).filter(|&from| from != to);
        let has_both =
            |from| [1, MAX_ATTEMPTS].iter().all(|&failures| passed.contains(&(from, to, failures)));
        ensure(others.all(has_both), || format!("{to} has the retry queue; so far: {passed:?}"))
    }

    /// Checks that each message was handled, or has failed in its last attempt.
    pub(super) fn check_finished(&self) -> Result<(), String> {
        let open: Vec<_> = self.wanted().filter(|(_, calls)| !calls.iter().any(Call::is_last)).collect();
        ensure(open.is_empty(), || format!("{} are unfinished, first {:?}", open.len(), open[0]))
    }

    pub(super) fn audit(&self, group: &str) -> Audit {
        let audit = Audit::new(group);
        for (Sent { id, .. }, calls) in self.wanted() {
            audit.sent([id]);
            for call in calls {
                if call.has_failed { audit.failed([id]) } else { audit.handled([id]) }
            }
        }
        audit
    }

    /// Checks filters, topics, attempts, order and dead letters of a finished run.
    pub(super) fn check(&self, mode: Mode, dead: &[Dumped]) -> Result<Counts, String> {
        let excluded = self.sent.iter().find(|sent| !sent.is_wanted && self.calls.contains_key(&sent.id));
        ensure(excluded.is_none(), || format!("a filter has let through {excluded:?}"))?;
        self.check_order(mode)?;
        let mut counts = Counts::default();
        for (sent, calls) in self.wanted() {
            let attempts: BTreeSet<_> = calls.iter().map(|call| call.attempt).collect();
            let as_planned = attempts.into_iter().eq(1..=MAX_ATTEMPTS.min(sent.failures + 1))
                && calls.iter().all(|call| call.topic == sent.topic);
            ensure(as_planned, || format!("wrong attempts or topics: {sent:?} had {calls:?}"))?;
            check_dead_letter(sent, dead)?;
            counts.sent += 1;
            counts.duplicates += calls.iter().filter(|call| !call.has_failed).skip(1).count();
            counts.failed += usize::from(sent.failures > 0);
            counts.dead_letters += usize::from(sent.failures == MAX_ATTEMPTS);
        }
        for (from, to, _) in self.passed_on() {
            *counts.passed_on.entry(format!("{from} to {to}")).or_default() += 1;
        }
        Ok(counts)
    }

    /// Checks that no handler began before the previous message of its queue or key had been handled once.
    fn check_order(&self, mode: Mode) -> Result<(), String> {
        let mut previous = HashMap::new();
        for (sent, calls) in self.wanted() {
            let key = match mode {
                Mode::Concurrent => break,
                Mode::Ordered => None,
                Mode::ByKey => Some(sent.key),
            };
            if let Some(before) = previous.insert((&sent.queue, key), calls) {
                let follows = |call: &Call| before.iter().any(|it| it.is_last() && it.ended <= call.began);
                ensure(calls.iter().all(follows), || {
                    format!("out of order: {sent:?} had {calls:?} after {before:?}")
                })?;
            }
        }
        Ok(())
    }

    /// The owner of each queue, if none has two and the shares are even.
    pub(super) fn owners(&self) -> Result<BTreeMap<&str, &str>, String> {
        let mut owners = BTreeMap::new();
        let least = QUEUES as usize / 2 / self.members.len();
        for member in &self.members {
            let queues = self.assignments.get(member).map_or(&[][..], Vec::as_slice);
            let share = queues.iter().filter(|queue| !is_retry_queue(queue)).count();
            ensure([2 * least, 2 * least + 2].contains(&share), || format!("{member} has {queues:?}"))?;
            for queue in queues {
                if let Some(other) = owners.insert(&**queue, &**member) {
                    return Err(format!("{member} and {other} have {queue}"));
                }
            }
        }
        Ok(owners)
    }

    /// The languages of the first and last attempt, and the failures, of each message for which they differ.
    fn passed_on(&self) -> impl Iterator<Item = (&str, &str, u32)> {
        let failing = self.sent.iter().filter(|sent| sent.failures > 0);
        failing.filter_map(|sent| {
            let calls = self.calls.get(&sent.id)?;
            let to = language(&calls.iter().find(|call| call.is_last())?.member);
            let mut first = calls.iter().filter(|call| call.attempt == 1).map(|call| language(&call.member));
            let from = first.clone().next()?;
            first.all(|from| from != to).then_some((from, to, sent.failures))
        })
    }

    fn wanted(&self) -> impl DoubleEndedIterator<Item = (&Sent, &[Call])> {
        let wanted = self.sent.iter().filter(|sent| sent.is_wanted);
        wanted.map(|sent| (sent, self.calls.get(&sent.id).map_or(&[][..], Vec::as_slice)))
    }
}

impl Call {
    fn is_last(&self) -> bool {
        !self.has_failed || self.attempt == MAX_ATTEMPTS
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, duplicates, failed, dead_letters, passed_on } = self;
        write!(
            f,
            "{sent} messages, none lost, {duplicates} duplicates, {failed} failed, {dead_letters} dead letters"
        )?;
        passed_on.iter().try_for_each(|(way, count)| write!(f, ", {count} retries from {way}"))
    }
}

/// Checks that `sent` is a dead letter exactly if all its attempts fail, and then looks like the others,
/// whoever has given it up.
fn check_dead_letter(sent: &Sent, dead: &[Dumped]) -> Result<(), String> {
    let letter = dead.iter().find(|letter| letter.msg_id == sent.id);
    let is_alike = |letter: &Dumped| {
        letter.tags.as_deref() == Some(sent.tag)
            && letter.properties.get("RETRY_TOPIC") == Some(&sent.topic)
            && property_names(letter).eq(property_names(&dead[0]))
    };
    let as_planned =
        if sent.failures == MAX_ATTEMPTS { letter.is_some_and(is_alike) } else { letter.is_none() };
    ensure(as_planned, || format!("{sent:?} has the dead letter {letter:?}; the first is {:?}", dead.first()))
}

/// Without those that only tell how the letter got to its broker, as a send-back or as a copy.
fn property_names(letter: &Dumped) -> impl Iterator<Item = &String> {
    const OF_THE_WAY: [&str; 7] =
        ["CLUSTER", "MSG_REGION", "TRACE_ON", "REAL_QID", "REAL_TOPIC", "WAIT", "DEAD_LETTER_REASON"];
    // Brokers switch the delay of a dead letter off with 0 or -1, depending on its way.
    let is_off = |name: &str, value: &str| name == "DELAY" && matches!(value, "0" | "-1");
    let properties = letter.properties.iter().filter(move |(name, value)| !is_off(name, value));
    properties.map(|(name, _)| name).filter(|name| !OF_THE_WAY.contains(&name.as_str()))
}

fn ensure(holds: bool, finding: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(finding()) }
}

fn is_retry_queue(queue: &str) -> bool {
    queue.starts_with("%RETRY%")
}

fn language(member: &str) -> &str {
    member.split_once('-').expect("a name has a number").0
}

#[test]
fn the_checks_find_planted_losses_duplicates_overtaking_and_second_owners() {
    let sent = |(id, key): (&str, _)| Sent {
        id: id.into(),
        topic: "t".into(),
        key,
        is_wanted: true,
        ..Sent::default()
    };
    let mut history = History { sent: [("a", 0), ("b", 1), ("c", 0)].map(sent).into(), ..History::default() };
    history.record("20 rust-1 handled a t 1 10");
    history.record("21 rust-1 handled b t 1 11");
    assert!(history.check_finished().unwrap_err().starts_with("1 are unfinished"));
    history.record("40 rust-1 handled c t 1 30");
    history.record("60 java-2 handled a t 1 50");
    assert_eq!(history.check(Mode::ByKey, &[]).unwrap().duplicates, 1);
    assert!(history.check(Mode::Ordered, &[]).unwrap_err().starts_with("out of order"));
    history.record("70 java-2 handled c t 1 19");
    assert!(history.check(Mode::ByKey, &[]).unwrap_err().starts_with("out of order"));

    history.members = ["rust-1", "java-2"].map(String::from).into();
    history.record("80 rust-1 owns t/0 t/1 t/2 u/0 u/1 u/2");
    history.record("80 java-2 owns t/2 t/4 t/5 u/3 u/4 u/5");
    assert_eq!(history.check_settled(0).unwrap_err(), "rust-1 and java-2 have t/2");
}
