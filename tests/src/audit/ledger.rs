//! What became of each message of the soak, compact enough for millions of them.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
};

use super::{Finding, Resources, check_delivery};
use crate::member::MAX_ATTEMPTS;

/// Collects lines in any order: those of [members](crate::member), which are named `<group>.<process>`, and
///
/// - `sent <id> <topic> <length> <most copies> <turn> <outcome>`, where the outcome is `at <broker> <queue> <offset>` or a certainty. The turn
///   is `-`, or `<key>/<series>/<index>` for an ordered message. A series ends where the application resumes the key.
/// - `stored <id> <topic> <length> <broker> <queue> <offset>`
/// - `dead <id> <group>`
/// - `holds <heap> <resident> <tasks> <sockets>`
#[derive(Debug, Default)]
pub struct Ledger {
    /// The number of sends with a receipt.
    pub receipts: usize,
    /// The number of queues that each member owns.
    pub shares: BTreeMap<String, usize>,
    /// The samples of the measured process.
    pub samples: Vec<Resources>,
    /// The number of handler calls of each member.
    pub calls: BTreeMap<String, usize>,
    topics: &'static [(&'static str, [&'static str; 2])],
    brokers: &'static [&'static str],
    indices: HashMap<Box<str>, usize>,
    entries: Vec<Entry>,
    /// The indices of stored messages that a group may still have to process.
    open: Vec<usize>,
}

#[derive(Debug, Default)]
struct Entry {
    id: Box<str>,
    sent: Option<Sent>,
    copies: Vec<Record>,
    /// Of the two groups of its topic.
    calls: [Calls; 2],
}

#[derive(Debug)]
struct Sent {
    topic: usize,
    length: usize,
    max_copies: usize,
    turn: Option<Turn>,
    outcome: Result<Place, &'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    key: u32,
    series: u32,
    index: u32,
}

#[derive(Debug)]
struct Record {
    topic: usize,
    length: usize,
    place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The index of the broker, and the id.
    queue: (usize, u32),
    offset: u64,
}

#[derive(Debug, Default)]
struct Calls {
    first_began: Option<u64>,
    first_handled: Option<u64>,
    handled: usize,
    last_failed_attempt: u32,
    is_dead: bool,
}

/// The number of findings of each kind, and the first examples.
#[derive(Debug, Default)]
pub struct Findings(BTreeMap<Finding, (usize, Vec<String>)>);

impl Ledger {
    /// Each topic has two groups that must get all its messages, those with a key in their order.
    #[must_use]
    pub fn new(
        topics: &'static [(&'static str, [&'static str; 2])],
        brokers: &'static [&'static str],
    ) -> Self {
        Self { topics, brokers, ..Self::default() }
    }

    /// Returns `None` if the line is not understood, or is the second send of an id.
    #[must_use]
    pub fn record(&mut self, line: &str) -> Option<()> {
        match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            [ended, member, outcome @ ("handled" | "failed"), id, topic, attempt, began] => {
                *self.calls.entry(member.to_owned()).or_default() += 1;
                let calls = self.calls_of(id, self.topic(topic)?, member.split_once('.')?.0)?;
                keep_first(&mut calls.first_began, began.parse().ok()?);
                if outcome == "handled" {
                    keep_first(&mut calls.first_handled, ended.parse().ok()?);
                    calls.handled += 1;
                } else {
                    calls.last_failed_attempt = calls.last_failed_attempt.max(attempt.parse().ok()?);
                }
            }
            ["sent", id, ref rest @ ..] => {
                let (sent, index) = (self.sent(rest)?, self.index(id));
                if sent.outcome.is_ok() {
                    self.receipts += 1;
                    self.open.push(index);
                }
                self.entries[index].sent.replace(sent).is_none().then_some(())?;
            }
            ["stored", id, topic, length, ref place @ ..] => {
                let (topic, place, index) = (self.topic(topic)?, self.place(place)?, self.index(id));
                self.entries[index].copies.reserve_exact(1);
                self.entries[index].copies.push(Record { topic, length: length.parse().ok()?, place });
                self.open.push(index);
            }
            ["dead", id, group] => {
                let topic = self.topics.iter().position(|(_, groups)| groups.contains(&group))?;
                self.calls_of(id, topic, group)?.is_dead = true;
            }
            ["holds", heap, resident, tasks, sockets] => self.samples.push(Resources {
                heap_kib: heap.parse().ok()?,
                resident_kib: resident.parse().ok()?,
                tasks: tasks.parse().ok()?,
                sockets: sockets.parse().ok()?,
            }),
            [_, member, "owns", ref queues @ ..] => drop(self.shares.insert(member.to_owned(), queues.len())),
            _ => return None,
        }
        Some(())
    }

    /// The number of stored messages that some group has neither handled, nor failed in their last attempt.
    pub fn unfinished(&mut self) -> usize {
        let is_open = |calls: &Calls| calls.handled == 0 && calls.last_failed_attempt < MAX_ATTEMPTS;
        self.open.retain(|&index| self.entries[index].calls.iter().any(is_open));
        self.open.len()
    }

    /// The number of dead letters that are due, and not recorded.
    #[must_use]
    pub fn missing_dead_letters(&self) -> usize {
        let calls = self.entries.iter().flat_map(|entry| &entry.calls);
        calls.filter(|it| it.handled == 0 && it.last_failed_attempt >= MAX_ATTEMPTS && !it.is_dead).count()
    }

    /// Judges all messages.
    #[must_use]
    pub fn findings(&self) -> Findings {
        let mut findings = Findings::default();
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for entry in &self.entries {
            let Some(sent) = &entry.sent else {
                findings.add(Finding::Unexpected, format_args!("{entry:?}"));
                continue;
            };
            let (topic, groups) = self.topics[sent.topic];
            if let Some(finding) = entry.check_copies(sent) {
                findings.add(finding, format_args!("in {topic}: {entry:?}"));
            }
            for (calls, group) in entry.calls.iter().zip(groups) {
                let finding = if entry.copies.is_empty() {
                    calls.first_began.map(|_| Finding::Unexpected)
                } else {
                    check_delivery(calls.handled > 0, calls.last_failed_attempt > 0, calls.is_dead)
                };
                if let Some(finding) = finding {
                    findings.add(finding, format_args!("for {group} in {topic}: {entry:?}"));
                }
            }
            if let Some(turn) = sent.turn {
                let first = entry.copies.iter().map(|copy| copy.place).min();
                let keyed = Keyed { turn, has_receipt: sent.outcome.is_ok(), first, entry };
                keys.entry((sent.topic, turn.key)).or_default().push(keyed);
            }
        }
        for ((topic, _), mut messages) in keys {
            check_stored_order(&mut messages, &mut findings);
            check_handled_order(messages, self.topics[topic].1, &mut findings);
        }
        findings
    }

    fn sent(&self, words: &[&str]) -> Option<Sent> {
        let [topic, length, max_copies, turn, outcome, place @ ..] = words else { return None };
        let mut numbers = turn.split('/').map_while(|number| number.parse().ok());
        Some(Sent {
            topic: self.topic(topic)?,
            length: length.parse().ok()?,
            max_copies: max_copies.parse().ok()?,
            turn: match *turn {
                "-" => None,
                _ => Some(Turn { key: numbers.next()?, series: numbers.next()?, index: numbers.next()? }),
            },
            outcome: match *outcome {
                "at" => Ok(self.place(place)?),
                _ => Err(["NotSent", "Refused", "Unknown"].into_iter().find(|name| name == outcome)?),
            },
        })
    }

    fn place(&self, words: &[&str]) -> Option<Place> {
        let [broker, queue, offset] = words else { return None };
        let broker = self.brokers.iter().position(|name| name == broker)?;
        Some(Place { queue: (broker, queue.parse().ok()?), offset: offset.parse().ok()? })
    }

    fn topic(&self, name: &str) -> Option<usize> {
        self.topics.iter().position(|&(topic, _)| topic == name)
    }

    fn calls_of(&mut self, id: &str, topic: usize, group: &str) -> Option<&mut Calls> {
        let (index, groups) = (self.index(id), self.topics[topic].1);
        Some(&mut self.entries[index].calls[groups.iter().position(|&name| name == group)?])
    }

    fn index(&mut self, id: &str) -> usize {
        *self.indices.entry(id.into()).or_insert_with(|| {
            self.entries.push(Entry { id: id.into(), ..Entry::default() });
            self.entries.len() - 1
        })
    }
}

/// The counts of sends and deliveries.
impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut sends, mut groups) = (BTreeMap::<_, [usize; 3]>::new(), BTreeMap::<_, [usize; 3]>::new());
        let add =
            |sums: &mut [usize; 3], [a, b, c]: [usize; 3]| *sums = [sums[0] + a, sums[1] + b, sums[2] + c];
        for Entry { sent, copies, calls, .. } in &self.entries {
            let Some(sent) = sent else { continue };
            let counts = [1, copies.len().min(1), copies.len().saturating_sub(1)];
            add(sends.entry(sent.outcome.err().unwrap_or("receipt")).or_default(), counts);
            for (calls, group) in calls.iter().zip(self.topics[sent.topic].1) {
                let counts = [calls.handled.min(1), calls.handled.saturating_sub(1), calls.is_dead.into()];
                add(groups.entry(group).or_default(), counts);
            }
        }
        for (outcome, [count, stored, extra]) in sends {
            writeln!(f, "{outcome}: {count} sends, {stored} stored, {extra} extra copies")?;
        }
        for (group, [handled, duplicates, dead]) in groups {
            writeln!(f, "group {group}: {handled} handled, {duplicates} duplicates, {dead} dead letters")?;
        }
        write!(f, "handler calls: {:?}", self.calls)
    }
}

impl Entry {
    fn check_copies(&self, sent: &Sent) -> Option<Finding> {
        if sent.outcome.is_ok_and(|place| self.copies.iter().all(|copy| copy.place != place)) {
            Some(Finding::NotStored)
        } else if self.copies.len() > sent.max_copies {
            Some(Finding::WrongCertainty)
        } else {
            let differs = |copy: &Record| (copy.topic, copy.length) != (sent.topic, sent.length);
            self.copies.iter().any(differs).then_some(Finding::Unexpected)
        }
    }
}

/// An ordered message, and the place of its first copy.
struct Keyed<'a> {
    turn: Turn,
    has_receipt: bool,
    first: Option<Place>,
    entry: &'a Entry,
}

/// A failed message may be stored after later ones, but only once the application has resumed its key.
fn check_stored_order(messages: &mut [Keyed<'_>], findings: &mut Findings) {
    messages.sort_by_key(|message| message.turn);
    let (mut confirmed, mut previous) = (None::<Place>, None::<&Keyed<'_>>);
    for message in &*messages {
        if let Some(place) = message.first {
            let follows = |before: Place| before.queue == place.queue && before.offset < place.offset;
            let overtakes = |before: &Keyed<'_>| {
                before.turn.series == message.turn.series
                    && !before.has_receipt
                    && (message.has_receipt || !before.first.is_some_and(follows))
            };
            if !confirmed.is_none_or(follows) || previous.is_some_and(overtakes) {
                let before = previous.map(|before| &before.entry.id);
                findings.add(Finding::StoredOutOfOrder, format_args!("{:?} after {before:?}", message.entry));
            }
            confirmed = if message.has_receipt { Some(place) } else { confirmed };
        }
        previous = Some(message);
    }
}

fn check_handled_order(mut messages: Vec<Keyed<'_>>, groups: [&str; 2], findings: &mut Findings) {
    messages.retain(|message| message.first.is_some());
    messages.sort_by_key(|message| message.first);
    for pair in messages.windows(2) {
        let (before, after) = (pair[0].entry, pair[1].entry);
        for (index, group) in groups.iter().enumerate() {
            let (ended, began) = (before.calls[index].first_handled, after.calls[index].first_began);
            if began.is_some_and(|began| ended.is_none_or(|ended| ended > began)) {
                findings
                    .add(Finding::HandledOutOfOrder, format_args!("for {group}: {after:?} after {before:?}"));
            }
        }
    }
}

fn keep_first(first: &mut Option<u64>, time: u64) {
    *first = Some(first.map_or(time, |first| first.min(time)));
}

impl Findings {
    /// Counts a finding.
    pub fn add(&mut self, finding: Finding, example: impl fmt::Display) {
        let (count, examples) = self.0.entry(finding).or_default();
        *count += 1;
        if examples.len() < MAX_EXAMPLES {
            examples.push(example.to_string());
        }
    }

    /// Whether nothing was found.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (finding, (count, examples)) in &self.0 {
            writeln!(f, "{count} times {finding:?}, first:\n  {}", examples.join("\n  "))?;
        }
        let count =
            |kinds: &[Finding]| kinds.iter().filter_map(|kind| Some(self.0.get(kind)?.0)).sum::<usize>();
        write!(
            f,
            "{} lost, {} wrong certainties, {} out of order, {} unexpected, {} leaks",
            count(&[
                Finding::NotStored,
                Finding::NeverDelivered,
                Finding::LostAfterFailure,
                Finding::DeadWithoutFailure
            ]),
            count(&[Finding::WrongCertainty]),
            count(&[Finding::StoredOutOfOrder, Finding::HandledOutOfOrder]),
            count(&[Finding::Unexpected]),
            count(&[Finding::Leak]),
        )
    }
}

const MAX_EXAMPLES: usize = 10;

#[cfg(test)]
mod tests {
    use super::{Finding::*, *};

    /// A correct run: `a` has a late second copy, `b` is stored after its key was resumed, and `p` is a dead letter of `g`.
    const RUN: &str = "\
        sent a t 9 2 7/0/0 at x 0 0; sent b t 9 1 7/0/1 Unknown; sent n t 9 0 7/0/2 NotSent; sent c t 9 1 7/1/0 at x 0 1
        sent p t 9 1 - at x 1 0; sent u t 9 1 - Unknown
        stored a t 9 x 0 0; stored c t 9 x 0 1; stored b t 9 x 0 2; stored a t 9 x 0 3; stored p t 9 x 1 0
        41 g.java handled a t 1 40; 11 g.rust handled a t 1 10; 21 g.rust handled c t 1 20; 31 g.java handled b t 1 30
        11 h.rust handled a t 1 10; 21 h.rust handled c t 1 20; 31 h.rust handled b t 1 30
        51 g.rust failed p t 3 50; dead p g; 51 h.rust failed p t 1 50; 61 h.rust handled p t 2 60";

    fn ledger(run: &str) -> Ledger {
        let mut ledger = Ledger::new(&[("t", ["g", "h"])], &["x"]);
        for line in run.split([';', '\n']).filter(|line| !line.trim().is_empty()) {
            ledger.record(line).expect(line);
        }
        ledger
    }

    fn planted(right: &str, wrong: &str) -> Vec<Finding> {
        ledger(&RUN.replace(right, wrong)).findings().0.into_keys().collect()
    }

    #[test]
    fn a_correct_run_has_no_findings() {
        let mut ledger = ledger(RUN);
        assert!(ledger.findings().is_empty(), "{}", ledger.findings());
        assert_eq!((ledger.receipts, ledger.unfinished(), ledger.missing_dead_letters()), (3, 0, 0));
        assert_eq!(ledger.record("sent u t 9 1 - Unknown"), None);
    }

    #[test]
    fn planted_losses_are_found() {
        assert_eq!(planted("- Unknown", "- at x 1 1"), [NotStored]);
        assert_eq!(planted("at x 1 0", "at x 1 5"), [NotStored]);
        assert_eq!(planted("31 h.rust handled b t 1 30", ""), [NeverDelivered]);
        assert_eq!(planted("dead p g", ""), [LostAfterFailure]);
        assert_eq!(planted("61 h.rust handled p t 2 60", ""), [LostAfterFailure]);
        assert_eq!(planted("51 g.rust failed p t 3 50", ""), [DeadWithoutFailure]);
    }

    #[test]
    fn planted_wrong_certainties_are_found() {
        assert_eq!(planted("1 7/0/1 Unknown", "0 7/0/1 NotSent"), [WrongCertainty]);
        assert_eq!(planted("sent a t 9 2", "sent a t 9 1"), [WrongCertainty]);
    }

    #[test]
    fn planted_overtaking_is_found() {
        assert_eq!(planted("7/0/0", "7/2/0"), [StoredOutOfOrder]);
        assert_eq!(planted("7/1/0", "7/0/3"), [StoredOutOfOrder]);
        assert_eq!(planted("7/0/1", "7/0/3"), [StoredOutOfOrder]);
        assert_eq!(planted("g.java handled b t 1 30", "g.java handled b t 1 20"), [HandledOutOfOrder]);
        assert_eq!(planted("11 g.rust handled a t 1 10", ""), [HandledOutOfOrder]);
    }

    #[test]
    fn planted_messages_are_found() {
        assert_eq!(planted("stored p t 9", "stored p t 8"), [Unexpected]);
        assert_eq!(planted("sent p t 9 1 - at x 1 0", ""), [Unexpected]);
        assert_eq!(planted("g.java handled a", "g.java handled u"), [Unexpected]);
    }
}
