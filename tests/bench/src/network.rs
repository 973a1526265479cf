//! The comparisons across a network: all clients reach Apache's broker through a relay with a delay.

use std::time::Duration;

use crate::{
    Load,
    comparison::{ComparedClient, Comparison, Part, Rounds},
    foreign::{Foreign, JAVA_BATCHES},
    loads::{CONSUMER_LOAD, PRODUCER_LOADS, SUBMIT_LOAD, WAITING_LOAD},
    metric,
    plan::{ONE_PULL, programs},
    report::{clients, noted, part, sections, summary},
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
    /// Consumers that pull have handlers that wait.
    Waiting,
    /// Producers.
    Sends,
    /// Producers with automatic batches.
    Submits,
    /// Small sends beside a backlog, in the same client or in another.
    Shared,
    /// POP consumers read a backlog.
    Pop,
    /// A POP consumer has handlers that wait.
    PopWaiting,
}

impl Scenario {
    pub(crate) fn round_trip(self) -> Duration {
        Duration::from_millis(if self == Self::Near { 2 } else { 10 })
    }

    /// The milliseconds that each handler waits. `None` if it only yields.
    pub(crate) fn handler_ms(self) -> Option<u64> {
        matches!(self, Self::Waiting | Self::PopWaiting).then_some(10)
    }

    /// The values of all settings that any scenario changes, as a properties file. The second of each pair is
    /// Apache's default.
    pub(crate) fn broker_settings(self) -> String {
        let in_memory_percent = if self == Self::Old { 0 } else { 40 };
        let (count, bytes) = if self == Self::TunedBroker { (1_024, 4 << 20) } else { (32, 256 << 10) };
        format!(
            "accessMessageInMemoryMaxRatio={in_memory_percent}\n\
             maxTransferCountOnMessageInMemory={count}\nmaxTransferBytesOnMessageInMemory={bytes}"
        )
    }
}

/// One JVM has all roles, so the comparison that shows its memory is the first. POP is the last, because its
/// acks leave work at the broker.
pub(crate) fn plan(foreign: &Foreign) -> Vec<Comparison> {
    let java = foreign.java("java", "consumer");
    let beside_java = |ours: &[&str]| programs(ours, [java.clone()]);
    let beside_role = |ours: &[&str], name: &str, role| {
        let java = foreign.java("java", role).map(|java| ComparedClient { name: name.into(), ..java.into() });
        Vec::from_iter(programs(ours, []).into_iter().chain(java))
    };
    let all = programs(&[GROUP, PULL, ONE_PULL, RMQ_GROUP, RMQ_PULL], [java.clone(), foreign.go("consumer")]);
    let tuned = |ours: &[&str]| beside_role(ours, JAVA_TUNED, "tuned-consumer");
    let published = foreign.published("published-producer", "producer");
    let single = programs(&["producer"], [foreign.java("java", "producer"), published]);
    let batches = beside_role(&[SUBMITTING, "batching-producer"], JAVA_BATCHES, "batching-producer");
    let comparisons = [
        (Scenario::Backlog, CONSUMER_LOAD, all, THOROUGH),
        (Scenario::Near, CONSUMER_LOAD, beside_java(&[GROUP, PULL, ONE_PULL]), THOROUGH),
        (Scenario::Old, CONSUMER_LOAD, beside_java(&[GROUP, PULL]), THOROUGH),
        (Scenario::Filtered, CONSUMER_LOAD, beside_java(&[GROUP]), INFORMATIVE),
        (Scenario::TunedJava, CONSUMER_LOAD, tuned(&[GROUP]), INFORMATIVE),
        (Scenario::TunedBroker, CONSUMER_LOAD, tuned(&[GROUP, BATCHES]), INFORMATIVE),
        (Scenario::Waiting, WAITING_LOAD, programs(&[GROUP, PULL, ALONE], []), THOROUGH),
        (Scenario::Sends, PRODUCER_LOADS[2], single, INFORMATIVE),
        (Scenario::Submits, SUBMIT_LOAD, batches, CLOSE),
        (Scenario::Shared, CONSUMER_LOAD, programs(&[SHARED, OWN], []), TAIL),
        (Scenario::Pop, CONSUMER_LOAD, beside_java(&[POP, RMQ_POP]), THOROUGH),
        (Scenario::PopWaiting, WAITING_LOAD, programs(&[POP, ALONE], []), THOROUGH),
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
    let beside_java = [("java", metric::RATE), ("java", metric::PEAK_MEMORY)];
    let whole = |scenario| part(all, Part::Network(scenario), &process, &beside_java);
    let waiting = [Scenario::Waiting, Scenario::PopWaiting].map(Part::Network);
    let waiting = all.iter().filter(|rounds| waiting.contains(&rounds.part));
    let waiting = clients(waiting, &process, &[(ALONE, metric::RATE)]);
    let shared = part(all, Part::Network(Scenario::Shared), &latencies, &[(OWN, metric::P99)]);
    sections([
        ("Summary", noted(SUMMARY, headlines(all))),
        ("A backlog at 10 ms", noted(BACKLOG, whole(Scenario::Backlog))),
        ("A backlog at 2 ms", table(Scenario::Near, &rates, "java")),
        ("Old messages at 10 ms", noted(OLD, table(Scenario::Old, &rates, "java"))),
        ("POP at 10 ms", noted(POP_NOTE, whole(Scenario::Pop))),
        ("Handlers that wait, at 10 ms", noted(WAITING, waiting)),
        ("Sends beside a backlog at 10 ms", noted(SHARED_NOTE, shared)),
        ("A tag filter at 10 ms", noted(FILTERED, table(Scenario::Filtered, &rates, "java"))),
        ("Java's best settings at 10 ms", noted(TUNED_JAVA, table(Scenario::TunedJava, &rates, JAVA_TUNED))),
        ("A tuned broker at 10 ms", noted(TUNED_BROKER, table(Scenario::TunedBroker, &rates, JAVA_TUNED))),
        ("Producers at 10 ms", sends),
        ("Automatic batches at 10 ms", table(Scenario::Submits, &latencies, JAVA_BATCHES)),
    ])
}

fn headlines(all: &[Rounds]) -> String {
    let ratios = [
        (Scenario::Backlog, GROUP, "java", metric::RATE),
        (Scenario::Pop, POP, "java", metric::RATE),
        (Scenario::Waiting, GROUP, ALONE, metric::RATE),
        (Scenario::PopWaiting, POP, ALONE, metric::RATE),
        (Scenario::Shared, SHARED, OWN, metric::P99),
        (Scenario::Backlog, GROUP, "java", metric::PEAK_MEMORY),
    ];
    summary(all, &ratios.map(|(scenario, client, to, metric)| (Part::Network(scenario), client, to, metric)))
}

pub(crate) const GROUP: &str = "group-consumer";
pub(crate) const PULL: &str = "pull-consumer";
pub(crate) const POP: &str = "pop-consumer";
const BATCHES: &str = "group-batches";
const RMQ_GROUP: &str = "rmq-group";
const RMQ_PULL: &str = "rmq-pull";
const RMQ_POP: &str = "rmq-pop";
const SUBMITTING: &str = "submitting-producer";
const ALONE: &str = "handlers-alone";
const SHARED: &str = "shared-client";
const OWN: &str = "own-client";
const JAVA_TUNED: &str = "java-tuned";
/// Rounds and milliseconds of each run of the main comparisons.
const THOROUGH: (usize, u64) = (3, 1_500);
const INFORMATIVE: (usize, u64) = (3, 700);
/// The broker takes most of the CPU time, so the clients differ by less than two rounds of one client do.
const CLOSE: (usize, u64) = (11, 1_500);
/// A p99 needs thousands of times in each run, and many rounds, because one pause of the broker can decide
/// it.
const TAIL: (usize, u64) = (7, 2_500);

const BACKLOG: &str = "Times in headings are round trips. Consumers have default settings, and read 4 queues with handlers that yield once; a request is a message. \
`group-one-pull` has `max_pulls_per_queue(1)`. The broker's CPU time is that of its whole process. It includes the work of an idle broker, which weighs more at a low rate.";
const OLD: &str =
    "The broker applies its limits for messages from disk, so a response has 8 messages in place of 32.";
const POP_NOTE: &str = "`java` is the push consumer, which pulls and sends no acks. Its memory is the peak of a JVM that has run all other loads of this page. \
See [POP and pull](../../../docs/performance.md#pop-and-pull).";
const FILTERED: &str = "One message in four has the tag. Only those are counted.";
const TUNED_JAVA: &str = "`java-tuned` asks for 1,024 messages per pull, passes 32 to each call of its listener, and buffers 8,192 per queue. \
The broker has default settings, and still responds with 32.";
const TUNED_BROKER: &str = "The same clients at a broker that allows 1,024 messages and 4 MiB per response. \
`group-batches` uses `run_batches`, so its handler gets up to 32 messages in a call, as Java's listener does.";
const SUMMARY: &str = "At a round trip of 10 ms. The consumers beside `java` have handlers that yield once, and those beside `handlers-alone` have handlers that wait 10 ms. \
The p99 is that of small sends beside a backlog.";
const WAITING: &str = "Each handler waits 10 ms, and 256 run at a time. `handlers-alone` calls the same handlers without a consumer, so its rate is the most that they allow.";
const SHARED_NOTE: &str = "A process sends 1,000 messages of 100 bytes per second while its `GroupConsumer` reads the backlog. The times are those of the sends, and the rate is that of the backlog. \
In `shared-client` both use one `Client`, and in `own-client` the producer has a second one.";
