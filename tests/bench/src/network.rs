//! The comparisons across a network: all clients reach Apache's broker through a relay with a delay.

use std::time::Duration;

use crate::{
    Load,
    comparison::{ComparedClient, Comparison, Part, Rounds, find},
    foreign::{Foreign, JAVA_BATCHES},
    metric,
    plan::{ONE_PULL, programs},
    report::{clients, noted, part, sections},
    targets::{CONSUMER_LOAD, PRODUCER_LOADS, PerformanceTarget, SUBMIT_LOAD},
};

/// The network, the settings of the broker, and what the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Consumers that pull read a backlog.
    Backlog,
    /// The same with a shorter round trip.
    Near,
    /// The broker applies its limits for messages from disk.
    Old,
    /// Consumers subscribe to a tag that one message in four has.
    Filtered,
    /// Java's push consumer has its best settings.
    TunedJava,
    /// The broker also allows larger responses.
    TunedBroker,
    /// Producers.
    Sends,
    /// Producers with automatic batches.
    Submits,
    /// POP consumers read a backlog.
    Pop,
}

impl Scenario {
    pub(crate) fn round_trip(self) -> Duration {
        Duration::from_millis(if self == Self::Near { 2 } else { 10 })
    }

    /// The values of all settings that any scenario changes, as a properties file. The second of each pair is Apache's default.
    pub(crate) fn broker_settings(self) -> String {
        let in_memory_percent = if self == Self::Old { 0 } else { 40 };
        let (count, bytes) = if self == Self::TunedBroker { (1_024, 4 << 20) } else { (32, 256 << 10) };
        format!(
            "accessMessageInMemoryMaxRatio={in_memory_percent}\n\
             maxTransferCountOnMessageInMemory={count}\nmaxTransferBytesOnMessageInMemory={bytes}"
        )
    }
}

/// One JVM has all roles, so the comparison that shows its memory is the first. POP is the last, because its acks leave work at the broker.
pub(crate) fn plan(foreign: &Foreign) -> Vec<Comparison> {
    let java = foreign.java("java", "consumer");
    let beside_java = |ours: &[&str]| programs(ours, [java.clone()]);
    let beside_role = |ours: &[&str], name: &str, role| {
        let java = foreign.java("java", role).map(|java| ComparedClient { name: name.into(), ..java.into() });
        Vec::from_iter(programs(ours, []).into_iter().chain(java))
    };
    let all = programs(&[GROUP, PULL, ONE_PULL, RMQ_GROUP, RMQ_PULL], [java.clone(), foreign.go("consumer")]);
    let tuned = beside_role(&[GROUP], JAVA_TUNED, "tuned-consumer");
    let published = foreign.published("published-producer", "producer");
    let single = programs(&["producer"], [foreign.java("java", "producer"), published]);
    let batches = beside_role(&[SUBMITTING, "batching-producer"], JAVA_BATCHES, "batching-producer");
    let comparisons = [
        (Scenario::Backlog, CONSUMER_LOAD, all, JUDGED),
        (Scenario::Near, CONSUMER_LOAD, beside_java(&[GROUP, PULL, ONE_PULL]), JUDGED),
        (Scenario::Old, CONSUMER_LOAD, beside_java(&[GROUP, PULL]), JUDGED),
        (Scenario::Filtered, CONSUMER_LOAD, beside_java(&[GROUP]), INFORMATIVE),
        (Scenario::TunedJava, CONSUMER_LOAD, tuned.clone(), INFORMATIVE),
        (Scenario::TunedBroker, CONSUMER_LOAD, tuned, INFORMATIVE),
        (Scenario::Sends, PRODUCER_LOADS[2], single, INFORMATIVE),
        (Scenario::Submits, SUBMIT_LOAD, batches, JUDGED),
        (Scenario::Pop, CONSUMER_LOAD, beside_java(&[POP, RMQ_POP]), JUDGED),
    ];
    let comparison = |(scenario, load, clients, effort): (_, Load, Vec<_>, _)| {
        Comparison::new(Part::Network(scenario), load, clients, effort)
    };
    comparisons.map(comparison).into()
}

pub(crate) fn text(all: &[Rounds]) -> String {
    let table =
        |scenario, metrics: &[_], to| part(all, Part::Network(scenario), metrics, &[(to, metric::RATE)]);
    let rates = [metric::RATE, metric::CPU, metric::BROKER_CPU];
    let process = [&rates[..], &[metric::PEAK_MEMORY]].concat();
    let sends = all.iter().filter(|rounds| rounds.part == Part::Network(Scenario::Sends));
    let latencies = [metric::RATE, metric::P50, metric::P99];
    let sends = clients(sends, &latencies, &[]);
    sections([
        ("A backlog at 10 ms", noted(BACKLOG, table(Scenario::Backlog, &process, "java"))),
        ("A backlog at 2 ms", table(Scenario::Near, &rates, "java")),
        ("Old messages at 10 ms", noted(OLD, table(Scenario::Old, &rates, "java"))),
        ("POP at 10 ms", noted(POP_NOTE, table(Scenario::Pop, &process, "java"))),
        ("A tag filter at 10 ms", noted(FILTERED, table(Scenario::Filtered, &rates, "java"))),
        ("Java's best settings at 10 ms", noted(TUNED_JAVA, table(Scenario::TunedJava, &rates, JAVA_TUNED))),
        ("A tuned broker at 10 ms", noted(TUNED_BROKER, table(Scenario::TunedBroker, &rates, JAVA_TUNED))),
        ("Producers at 10 ms", sends),
        ("Automatic batches at 10 ms", table(Scenario::Submits, &latencies, JAVA_BATCHES)),
    ])
}

pub(crate) fn targets(all: &[Rounds]) -> Vec<PerformanceTarget> {
    let (rate, memory) = (metric::RATE, metric::PEAK_MEMORY);
    let rows = [
        (Scenario::Backlog, "backlog", &[GROUP, PULL, RMQ_GROUP, RMQ_PULL][..], rate, 6.0, 14.0),
        (Scenario::Old, "old messages", &[GROUP, PULL], rate, 6.0, 14.0),
        (Scenario::Near, "backlog", &[GROUP, PULL], rate, 2.5, 5.0),
        (Scenario::Pop, "backlog", &[POP, RMQ_POP], rate, 1.0, 2.5),
        (Scenario::Backlog, "backlog", &[GROUP, PULL], memory, 0.05, 0.05),
        (Scenario::Pop, "backlog", &[POP], memory, 0.05, 0.05),
    ];
    let targets = rows.into_iter().flat_map(|(scenario, name, clients, metric, must, goal)| {
        let rounds = find(all, Part::Network(scenario), CONSUMER_LOAD);
        clients.iter().map(move |client| {
            let figure =
                format!("{client}, {name} at {:?}: {} ÷ java", scenario.round_trip(), metric.heading);
            (figure, must, goal, rounds.and_then(|rounds| rounds.ratio(client, "java", metric)))
        })
    });
    let submits = find(all, Part::Network(Scenario::Submits), SUBMIT_LOAD);
    let submits = submits.and_then(|rounds| rounds.ratio(SUBMITTING, JAVA_BATCHES, rate));
    let submit = (format!("{SUBMITTING} at 10ms: {} ÷ {JAVA_BATCHES}", rate.heading), 1.0, 1.5, submits);
    targets.chain([submit]).map(PerformanceTarget::new).collect()
}

const GROUP: &str = "group-consumer";
const PULL: &str = "pull-consumer";
const POP: &str = "consumer";
const RMQ_GROUP: &str = "rmq-group";
const RMQ_PULL: &str = "rmq-pull";
const RMQ_POP: &str = "rmq-pop";
const SUBMITTING: &str = "submitting-producer";
const JAVA_TUNED: &str = "java-tuned";
/// Rounds and milliseconds of each run if a target depends on it.
const JUDGED: (usize, u64) = (3, 1_500);
const INFORMATIVE: (usize, u64) = (3, 700);

const BACKLOG: &str = "Times in headings are round trips. Consumers have default settings, and read 4 queues with handlers that yield once; a request is a message. \
`group-one-pull` has `max_pulls_per_queue(1)`. The broker's CPU time is that of its whole process. It includes the work of an idle broker, which weighs more at a low rate.";
const OLD: &str =
    "The broker applies its limits for messages from disk, so a response has 8 messages in place of 32.";
const POP_NOTE: &str = "`java` is the push consumer, which pulls. Its memory is the peak of a JVM that has run all other loads of this page.";
const FILTERED: &str = "One message in four has the tag. Only those are counted.";
const TUNED_JAVA: &str = "`java-tuned` asks for 1,024 messages per pull, passes 32 to each call of its listener, and buffers 8,192 per queue. \
The broker has default settings, and still responds with 32.";
const TUNED_BROKER: &str = "The same clients at a broker that allows 1,024 messages and 4 MiB per response.";
