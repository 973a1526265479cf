//! The comparisons of the benchmark.

use crate::{
    Load,
    comparison::{ComparedClient, Comparison, Part},
    foreign::{Foreign, JAVA_BATCHES, JAVA_POP},
    loads::{
        BATCH_LOADS, CONSUMER_LOAD, FEW, LOADS, MANY_PENDING, MOST, ORDERED_LOADS, PRODUCER_LOADS,
        TRANSACTION_LOAD,
    },
    network, pinned,
    program::ClientProgram,
    server::MAX_CONNECTIONS,
    suite::Section,
    syscalls::SyscallCounter,
};

/// The comparisons of a section. A section without any is measured in its own way.
pub(crate) fn of(section: Section, foreign: &Foreign) -> Vec<Comparison> {
    match section {
        Section::Transport => transports(foreign),
        Section::Tls => tls(foreign),
        Section::Producers => producers(foreign),
        Section::Consumers => consumers(foreign),
        Section::Pinned => pinned::plan(foreign),
        Section::Network => network::plan(foreign),
        Section::Groups | Section::Grid | Section::Idle | Section::Trouble | Section::Tools => Vec::new(),
    }
}

/// The transport and other clients at the neutral server.
fn transports(foreign: &Foreign) -> Vec<Comparison> {
    let published = foreign.published("published", "transport");
    let side_by_side = |load: Load, effort| {
        let ping_pong = (load.in_flight == 1).then_some("ping-pong");
        // The published transport has one connection to a server.
        let published = published.clone().filter(|_| load.connections == 1);
        let clients = CLIENTS.into_iter().chain(ping_pong).map(ClientProgram::find).chain(published);
        Comparison::new(Part::Transports, load, clients, effort)
    };
    let mut comparisons =
        Vec::from(LOADS.map(|load| side_by_side(load, if load.in_flight > 1 { (7, 400) } else { THOROUGH })));
    comparisons.extend(OTHER_LOADS.map(|load| side_by_side(load, INFORMATIVE)));
    let counting = CLIENTS.map(ClientProgram::counting);
    let heap = counting.clone().map(|program| ComparedClient::with_pending(program, MANY_PENDING));
    let ours = |pending| ComparedClient::with_pending(ClientProgram::find(OURS), pending);
    comparisons.extend([
        Comparison::new(Part::Counts, FEW, counting.clone(), (1, 300)),
        Comparison::new(Part::Counts, MOST, counting, (1, 300)),
        Comparison::new(Part::Heap, MOST, heap, (1, 300)),
        Comparison::new(Part::Pending, MOST, [1, MANY_PENDING].map(ours), (15, 300)),
        Comparison::new(Part::HalfLoad, MOST, ["raw-full", OURS].map(ClientProgram::find), (15, 400)),
    ]);
    comparisons
}

/// The cost of TLS.
fn tls(foreign: &Foreign) -> Vec<Comparison> {
    let published =
        [foreign.published("published-tls", "tls-transport"), foreign.published("published", "transport")];
    let clients = programs(&TLS_CLIENTS, published);
    let pairs = [FEW, MOST].map(|load| Comparison::new(Part::Tls, load, clients.clone(), THOROUGH));
    let one = Load { in_flight: 1, ..MOST };
    let handshakes = Comparison::new(Part::Handshakes, one, HANDSHAKES.map(ClientProgram::find), (5, 700));
    pairs.into_iter().chain([handshakes]).collect()
}

/// The producer and other clients at real brokers, each a whole process.
fn producers(foreign: &Foreign) -> Vec<Comparison> {
    let java = |role| foreign.java("java", role);
    let others =
        [java("producer"), foreign.go("producer"), foreign.published("published-producer", "producer")];
    let all = programs(&["raw-producer", "producer", "batching-producer", "rmq"], others);
    let batching = programs(
        &["submitting-producer", "batching-producer"],
        [foreign.java(JAVA_BATCHES, "batching-producer"), java("producer")],
    );
    let ordered = programs(&["ordered-producer"], [java("ordered-producer")]);
    let compressing = programs(&["compressing-producer"], [java("compressing-producer")]);
    let transactions = programs(&["transactions"], [java("transactions")]);
    let ours = programs(&["producer", "raw-producer"], []);
    let counted = SyscallCounter::find().map_or_else(Vec::new, |counter| {
        ours.iter().map(|client| ComparedClient { counter: Some(counter), ..client.clone() }).collect()
    });
    let [one, few, most] = PRODUCER_LOADS;
    // A JVM warms up under its first load, so that is the one with the highest rate. Transactions leave work
    // at the broker.
    let parts = [
        // A must depends on this time, so it has more and longer rounds.
        (Part::Producers, &[most][..], all.clone(), (5, 1_000)),
        (Part::Producers, &[few, one], all, AT_BROKER),
        (Part::SystemCalls, &PRODUCER_LOADS, counted, (1, 1_000)),
        (Part::Batches, &BATCH_LOADS, batching, AT_BROKER),
        (Part::Compression, &[most], compressing, (3, 800)),
        (Part::Ordered, &ORDERED_LOADS, ordered, AT_BROKER),
        (Part::Transactions, &[TRANSACTION_LOAD], transactions, (3, 800)),
        (Part::EmbeddedBroker, &[most], ours, INFORMATIVE),
    ];
    let comparisons = parts.into_iter().flat_map(|(part, loads, clients, effort)| {
        loads.iter().map(move |load| Comparison::new(part, *load, clients.clone(), effort))
    });
    comparisons.collect()
}

/// The consumers and other clients at a real broker, each a whole process.
fn consumers(foreign: &Foreign) -> Vec<Comparison> {
    let others =
        [foreign.java("java", "consumer"), foreign.java(JAVA_POP, "pop-consumer"), foreign.go("consumer")];
    let ours = [RAW_CONSUMER, "pull-consumer", "group-consumer", "pop-consumer"];
    let one = Load { in_flight: 1, ..CONSUMER_LOAD };
    vec![
        Comparison::new(Part::Consumers, CONSUMER_LOAD, programs(&ours, others.clone()), (5, 800)),
        Comparison::new(Part::Receipts, one, programs(&ours[1..], others), (3, 1_500)),
    ]
}

/// Clients of this program, followed by the foreign ones that could be built.
pub(crate) fn programs(
    ours: &[&str],
    foreign: impl IntoIterator<Item = Option<ClientProgram>>,
) -> Vec<ComparedClient> {
    let ours = ours.iter().map(|name| ClientProgram::find(name));
    ours.chain(foreign.into_iter().flatten()).map(ComparedClient::from).collect()
}

/// The loads that show how figures grow, besides [`LOADS`].
const OTHER_LOADS: [Load; 6] = [
    FEW,
    Load { body: 16_384, ..MOST },
    Load { in_flight: 4_096, ..MOST },
    Load { body: 1_024, ..MOST },
    Load { connections: 16, ..MOST },
    Load { connections: MAX_CONNECTIONS, ..MOST },
];
/// Each client over TLS, followed by the same in plain text.
pub(crate) const TLS_CLIENTS: [&str; 4] = ["ours-tls", OURS, "raw-tls", "raw"];
/// With the session of an earlier connection, and without.
pub(crate) const HANDSHAKES: [&str; 2] = ["resume", "connect"];
/// Pulls messages and drops them.
pub(crate) const RAW_CONSUMER: &str = "raw-consumer";
/// The group consumer with one pull per queue in flight.
pub(crate) const ONE_PULL: &str = "group-one-pull";
pub(crate) const OURS: &str = "ours";
const CLIENTS: [&str; 3] = ["raw", "raw-full", OURS];
/// Rounds and milliseconds of each run of the main comparisons. The median of an odd number of rounds was
/// measured.
const THOROUGH: (usize, u64) = (5, 300);
const INFORMATIVE: (usize, u64) = (3, 300);
/// A broker is less regular than the neutral server, so each run takes longer.
const AT_BROKER: (usize, u64) = (3, 600);
