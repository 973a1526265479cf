//! Records what happened to each message of the soak test, compactly enough for millions of messages.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    sync::Arc,
};

use super::{
    Finding, Findings, Resources, bursts,
    calls::{Call, Calls, Place, Record},
    check_delivery,
    duplicates::{Cause, Duplicate, MessageHistory},
    timeline::Timeline,
    transactions::{Handling, Transaction},
};
use crate::member::MAX_ATTEMPTS;

/// Collects each process's output lines in order. It accepts the lines of [members](crate::member), which are
/// named `<group>.<process>`, and these:
///
/// - `sent <id> <topic> <length> <most copies> <turn> <outcome>`, where the outcome is
///   `at <broker> <queue> <offset>` or a certainty. The turn is `-`, or `<key>/<series>/<index>` for an
///   ordered message. A series ends where the application resumes the key. The outcome of a transaction is
///   `transaction <Commit or Rollback> <Ended, Dropped, Orphaned or Failed>`.
/// - `checked <id>`: a checker has found the decision
/// - `answered <id> <broker> <queue> <offset>`: a broker received a commit in response to its check of the
///   half message at that place
/// - `asked <body> reply <body>`, or `asked <body> failed`
/// - `fault <began> <ended> <kind> <target>`
/// - `calm`: no operation in a later line may fail.
/// - `stored <id> <topic> <length> <broker> <queue> <offset>`
/// - `dead <id> <group>`
/// - `holds <heap> <resident> <tasks> <sockets>`
#[derive(Debug, Default)]
pub struct Ledger {
    /// The number of sends with a receipt.
    pub receipts: usize,
    /// The number of transactions that have begun.
    pub transactions: usize,
    /// The number of requests with a reply.
    pub replies: usize,
    /// The number of queues that each member owns.
    pub shares: BTreeMap<String, usize>,
    /// The samples of the measured process.
    pub samples: Vec<Resources>,
    /// The number of handler calls of each member.
    pub calls: BTreeMap<Arc<str>, usize>,
    topics: &'static [(&'static str, [&'static str; 2])],
    brokers: &'static [&'static str],
    indices: HashMap<Box<str>, usize>,
    entries: Vec<Entry>,
    /// The indices of stored messages that a group may still have to process, and of transactions that may
    /// still need a check.
    open: Vec<usize>,
    timeline: Timeline,
    failed_requests: usize,
    is_calm: bool,
    /// The findings that a single line shows.
    line_findings: Findings,
}

#[derive(Debug, Default)]
struct Entry {
    id: Box<str>,
    sent: Option<Sent>,
    copies: Vec<Record>,
    /// The number of transaction checker calls that found the decision.
    checks: usize,
    /// The transaction checks whose response was a commit.
    answers: BTreeSet<Place>,
    /// The handler calls in each of the topic's two groups.
    calls: [Calls; 2],
}

#[derive(Debug)]
struct Sent {
    topic: usize,
    length: usize,
    max_copies: usize,
    turn: Option<Turn>,
    outcome: SendOutcome,
}

#[derive(Debug)]
enum SendOutcome {
    Receipt(Place),
    /// The send failed with this certainty.
    Failed(&'static str),
    Transaction(Transaction),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    key: u32,
    series: u32,
    index: u32,
}

impl Ledger {
    /// Creates a ledger. Each topic has two groups, which must receive all its messages, and keyed messages
    /// in order.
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
        let words = Vec::from_iter(line.split_ascii_whitespace());
        match words[..] {
            ["sent", id, ref rest @ ..] => self.record_send(id, self.sent(rest)?)?,
            ["checked", id] => self.entry(id).checks += 1,
            ["answered", id, ref place @ ..] => {
                let place = self.place(place)?;
                self.entry(id).answers.insert(place);
            }
            ["asked", body, "reply", ref reply @ ..] => {
                self.replies += 1;
                if reply != [body] {
                    self.line_findings.add(Finding::WrongReply, line);
                }
            }
            ["asked", _, "failed"] => {
                self.failed_requests += 1;
                self.record_failure(line);
            }
            ["fault", ref fault @ ..] => self.timeline.record_fault(fault)?,
            ["calm"] => self.is_calm = true,
            [_, _, "handled" | "failed", ..] => self.record_call(&words)?,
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
            [time, member, "owns", ref queues @ ..] => {
                self.shares.insert(member.to_owned(), queues.len());
                self.timeline.record_share(time.parse().ok()?, member, queues);
            }
            _ => return None,
        }
        Some(())
    }

    /// The number of stored messages that some group has neither handled nor failed on the last attempt, plus
    /// the transactions that are waiting for a check.
    pub fn unfinished(&mut self) -> usize {
        self.open.retain(|&index| self.entries[index].is_unfinished());
        self.open.len()
    }

    /// The number of dead letters that are expected but not yet recorded.
    #[must_use]
    pub fn missing_dead_letters(&self) -> usize {
        let calls = self.entries.iter().flat_map(|entry| &entry.calls);
        calls
            .filter(|it| it.handled() == 0 && it.last_failed_attempt() >= MAX_ATTEMPTS && !it.is_dead)
            .count()
    }

    /// One line per burst of duplicates with the same cause, members and queue, in chronological order.
    #[must_use]
    pub fn bursts(&self) -> String {
        bursts::list(self.duplicates())
    }

    /// Audits all messages.
    #[must_use]
    pub fn findings(&self) -> Findings {
        let mut findings = self.line_findings.clone();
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
                    calls.first_began().map(|_| Finding::Unexpected)
                } else {
                    check_delivery(calls.handled() > 0, calls.last_failed_attempt() > 0, calls.is_dead)
                };
                if let Some(finding) = finding {
                    findings.add(finding, format_args!("for {group} in {topic}: {entry:?}"));
                }
            }
            if let Some(turn) = sent.turn {
                let first = entry.copies.iter().map(|copy| copy.place).min();
                let keyed = Keyed {
                    turn,
                    has_receipt: matches!(sent.outcome, SendOutcome::Receipt(_)),
                    first,
                    entry,
                };
                keys.entry((sent.topic, turn.key)).or_default().push(keyed);
            }
        }
        for ((topic, _), mut messages) in keys {
            check_stored_order(&mut messages, &mut findings);
            check_handled_order(messages, self.topics[topic].1, &mut findings);
        }
        for duplicate in self.duplicates().filter(|duplicate| duplicate.cause.is_none()) {
            findings.add(Finding::DuplicateWithoutCause, format_args!("{duplicate:?}"));
        }
        findings
    }

    pub(super) fn duplicates(&self) -> impl Iterator<Item = Duplicate<'_>> {
        let sent = self.entries.iter().filter_map(|entry| Some((entry, entry.sent.as_ref()?)));
        sent.flat_map(move |(entry, sent)| {
            let (topic, groups) = self.topics[sent.topic];
            entry.calls.iter().zip(groups).flat_map(move |(calls, group)| {
                let history = MessageHistory {
                    id: &entry.id,
                    topic,
                    group,
                    calls: &calls.all,
                    copies: &entry.copies,
                    cause_of_copies: entry.cause_of_copies(sent),
                    timeline: &self.timeline,
                };
                history.duplicates()
            })
        })
    }

    fn record_call(&mut self, words: &[&str]) -> Option<()> {
        let [ended, member, outcome, id, topic, attempt, began, ref place @ ..] = *words else {
            return None;
        };
        let name =
            self.calls.get_key_value(member).map_or_else(|| member.into(), |(name, _)| Arc::clone(name));
        *self.calls.entry(Arc::clone(&name)).or_default() += 1;
        let call = Call {
            member: name,
            began: began.parse().ok()?,
            ended: ended.parse().ok()?,
            attempt: attempt.parse().ok()?,
            has_failed: outcome == "failed",
            place: self.place(place)?,
        };
        self.calls_of(id, self.topic(topic)?, member.split_once('.')?.0)?.add(call);
        Some(())
    }

    fn record_send(&mut self, id: &str, sent: Sent) -> Option<()> {
        let index = self.index(id);
        match sent.outcome {
            SendOutcome::Failed(_)
            | SendOutcome::Transaction(Transaction { handling: Handling::Failed, .. }) => {
                self.record_failure(format_args!("{id}: {sent:?}"));
            }
            SendOutcome::Receipt(_) => {
                self.receipts += 1;
                self.open.push(index);
            }
            SendOutcome::Transaction(_) => {
                self.transactions += 1;
                self.open.push(index);
            }
        }
        self.entries[index].sent.replace(sent).is_none().then_some(())
    }

    fn record_failure(&mut self, operation: impl fmt::Display) {
        if self.is_calm {
            self.line_findings.add(Finding::FailedWithoutFault, operation);
        }
    }

    fn sent(&self, words: &[&str]) -> Option<Sent> {
        let [topic, length, max_copies, turn, outcome, details @ ..] = words else { return None };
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
                "at" => SendOutcome::Receipt(self.place(details)?),
                "transaction" => SendOutcome::Transaction(Transaction::parse(details)?),
                _ => SendOutcome::Failed(
                    ["NotSent", "Refused", "Unknown"].into_iter().find(|name| name == outcome)?,
                ),
            },
        })
    }

    fn place(&self, words: &[&str]) -> Option<Place> {
        let [broker, queue, offset] = words else { return None };
        let broker = *self.brokers.iter().find(|&name| name == broker)?;
        Some(Place { queue: (broker, queue.parse().ok()?), offset: offset.parse().ok()? })
    }

    fn topic(&self, name: &str) -> Option<usize> {
        self.topics.iter().position(|&(topic, _)| topic == name)
    }

    fn calls_of(&mut self, id: &str, topic: usize, group: &str) -> Option<&mut Calls> {
        let (index, groups) = (self.index(id), self.topics[topic].1);
        Some(&mut self.entries[index].calls[groups.iter().position(|&name| name == group)?])
    }

    fn entry(&mut self, id: &str) -> &mut Entry {
        let index = self.index(id);
        &mut self.entries[index]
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
            let outcome = match &sent.outcome {
                SendOutcome::Receipt(_) => "receipt".to_owned(),
                SendOutcome::Failed(certainty) => (*certainty).to_owned(),
                SendOutcome::Transaction(transaction) => transaction.kind(),
            };
            add(sends.entry(outcome).or_default(), counts);
            for (calls, group) in calls.iter().zip(self.topics[sent.topic].1) {
                let counts =
                    [calls.handled().min(1), calls.handled().saturating_sub(1), calls.is_dead.into()];
                add(groups.entry(group).or_default(), counts);
            }
        }
        for (outcome, [count, stored, extra]) in sends {
            writeln!(f, "{outcome}: {count} sends, {stored} stored, {extra} extra copies")?;
        }
        writeln!(f, "requests: {} with a reply, {} failed", self.replies, self.failed_requests)?;
        let mut causes = BTreeMap::<_, BTreeMap<_, usize>>::new();
        for duplicate in self.duplicates() {
            *causes.entry(duplicate.group).or_default().entry(duplicate.cause_name()).or_default() += 1;
        }
        for (group, [handled, duplicates, dead]) in groups {
            writeln!(f, "group {group}: {handled} handled, {duplicates} duplicates, {dead} dead letters")?;
            for (cause, count) in causes.remove(group).unwrap_or_default() {
                writeln!(f, "  {count} {cause}")?;
            }
        }
        write!(f, "handler calls: {:?}", self.calls)
    }
}

impl Entry {
    fn transaction(&self) -> Option<&Transaction> {
        let SendOutcome::Transaction(transaction) = &self.sent.as_ref()?.outcome else { return None };
        Some(transaction)
    }

    /// The cause that accounts for all copies in the topic, if there are several.
    fn cause_of_copies(&self, sent: &Sent) -> Option<Cause> {
        if self.copies.len() <= sent.max_copies {
            return Some(Cause::SentTwice);
        }
        let commits = usize::from(self.transaction()?.handling == Handling::Ended) + self.answers.len();
        (self.copies.len() <= commits).then_some(Cause::CheckedAgain)
    }

    fn is_unfinished(&self) -> bool {
        match self.transaction() {
            Some(transaction) if !transaction.is_committed => transaction.needs_check() && self.checks == 0,
            _ => self
                .calls
                .iter()
                .any(|calls| calls.handled() == 0 && calls.last_failed_attempt() < MAX_ATTEMPTS),
        }
    }

    fn check_copies(&self, sent: &Sent) -> Option<Finding> {
        let finding = match &sent.outcome {
            // A second commit also stores a copy. The duplicate audit accounts for those copies.
            SendOutcome::Transaction(transaction) => transaction.check(self.copies.len(), self.checks),
            SendOutcome::Receipt(place) if self.copies.iter().all(|copy| copy.place != *place) => {
                Some(Finding::NotStored)
            }
            SendOutcome::Receipt(_) | SendOutcome::Failed(_) => {
                (self.copies.len() > sent.max_copies).then_some(Finding::WrongCertainty)
            }
        };
        let differs = |copy: &Record| (copy.topic, copy.length) != (sent.topic, sent.length);
        finding.or_else(|| self.copies.iter().any(differs).then_some(Finding::Unexpected))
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
            let ended = before.calls[index].first_handled();
            let began = after.calls[index].first_began();
            if began.is_some_and(|began| ended.is_none_or(|ended| ended > began)) {
                findings
                    .add(Finding::HandledOutOfOrder, format_args!("for {group}: {after:?} after {before:?}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Finding::*, *};

    /// A correct run: `a` has a late second copy, `b` is stored after its key was resumed, and `p` is a dead
    /// letter of `g`. The transaction `k` is committed, and a checker rolls `r` back.
    const RUN: &str = "\
        sent a t 9 2 7/0/0 at x 0 0; sent b t 9 1 7/0/1 Unknown; sent n t 9 0 7/0/2 NotSent; sent c t 9 1 7/1/0 at x 0 1
        sent p t 9 1 - at x 1 0; sent u t 9 1 - Unknown
        stored a t 9 x 0 0; stored c t 9 x 0 1; stored b t 9 x 0 2; stored a t 9 x 0 3; stored p t 9 x 1 0
        41 g.java handled a t 1 40 x 0 3; 11 g.rust handled a t 1 10 x 0 0
        21 g.rust handled c t 1 20 x 0 1; 31 g.java handled b t 1 30 x 0 2
        11 h.rust handled a t 1 10 x 0 0; 21 h.rust handled c t 1 20 x 0 1
        31 h.rust handled b t 1 30 x 0 2
        51 g.rust failed p t 3 50 x 1 0; dead p g
        51 h.rust failed p t 1 50 x 1 0; 61 h.rust handled p t 2 60 x 1 0
        sent k t 9 1 - transaction Commit Ended; sent r t 9 1 - transaction Rollback Orphaned; checked r
        stored k t 9 x 1 7; 81 g.rust handled k t 1 80 x 1 7; 81 h.rust handled k t 1 80 x 1 7
        asked q1 failed; calm; asked q2 reply q2";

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
        assert_eq!(planted("31 h.rust handled b t 1 30 x 0 2", ""), [NeverDelivered]);
        assert_eq!(planted("dead p g", ""), [LostAfterFailure]);
        assert_eq!(planted("61 h.rust handled p t 2 60 x 1 0", ""), [LostAfterFailure]);
        assert_eq!(planted("51 g.rust failed p t 3 50 x 1 0", ""), [DeadWithoutFailure]);
    }

    #[test]
    fn planted_wrong_certainties_are_found() {
        assert_eq!(planted("1 7/0/1 Unknown", "0 7/0/1 NotSent"), [WrongCertainty]);
        assert_eq!(planted("sent a t 9 2", "sent a t 9 1"), [WrongCertainty, DuplicateWithoutCause]);
    }

    #[test]
    fn planted_overtaking_is_found() {
        assert_eq!(planted("7/0/0", "7/2/0"), [StoredOutOfOrder]);
        assert_eq!(planted("7/1/0", "7/0/3"), [StoredOutOfOrder]);
        assert_eq!(planted("7/0/1", "7/0/3"), [StoredOutOfOrder]);
        assert_eq!(
            planted("g.java handled b t 1 30 x 0 2", "g.java handled b t 1 20 x 0 2"),
            [HandledOutOfOrder]
        );
        assert_eq!(planted("11 g.rust handled a t 1 10 x 0 0", ""), [HandledOutOfOrder]);
    }

    #[test]
    fn planted_wrong_transactions_are_found() {
        assert_eq!(planted("Rollback Orphaned", "Commit Orphaned"), [CommitLost]);
        assert_eq!(planted("Commit Ended", "Rollback Ended"), [RollbackDelivered]);
        assert_eq!(planted("Commit Ended", "Rollback Failed"), [RollbackDelivered]);
        assert_eq!(planted("81 h.rust handled k t 1 80 x 1 7", ""), [NeverDelivered]);
        assert_eq!(planted("checked r", ""), [NeverChecked]);
        assert_eq!(ledger(&RUN.replace("checked r", "")).unfinished(), 1);
    }

    #[test]
    fn planted_wrong_replies_are_found() {
        assert_eq!(planted("reply q2", "reply q1"), [WrongReply]);
        assert_eq!(planted("reply q2", "reply"), [WrongReply]);
    }

    #[test]
    fn planted_failures_without_a_fault_are_found() {
        for failure in
            ["asked q2 failed", "sent z t 9 0 - NotSent", "sent z t 9 0 - transaction Rollback Failed"]
        {
            assert_eq!(planted("asked q2 reply q2", failure), [FailedWithoutFault]);
        }
    }

    #[test]
    fn a_planted_duplicate_is_found() {
        assert_eq!(planted("40 x 0 3", "40 x 0 0"), [DuplicateWithoutCause]);
    }

    #[test]
    fn planted_messages_are_found() {
        assert_eq!(planted("stored p t 9", "stored p t 8"), [Unexpected]);
        assert_eq!(planted("sent p t 9 1 - at x 1 0", ""), [Unexpected]);
        assert_eq!(planted("g.java handled a", "g.java handled u"), [Unexpected]);
    }
}
