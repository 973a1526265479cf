//! Alternating rounds: each client runs once, then all of them again.

use std::fmt;

use crate::{
    ClientOptions, Load, Measurement, Result, broker::Broker, cores, jvm::Jvms, messages, metric::Metric,
    network::Scenario, program::ClientProgram, quartiles::Quartiles, server::Backend, servers::Server,
    syscalls::SyscallCounter,
};

/// Clients to be compared under the same load.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub(crate) part: Part,
    pub(crate) load: Load,
    pub(crate) clients: Vec<ComparedClient>,
    pub(crate) rounds: usize,
    /// Milliseconds of the measured part of each run.
    pub(crate) millis: u64,
}

/// The parts of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The clients of the transport.
    Transports,
    /// Allocations and socket writes. The times are not valid.
    Counts,
    /// Heap bytes per pending request.
    Heap,
    /// The transport with few and with many pending requests.
    Pending,
    /// The transport and `raw-full`, each at half of the full rate that it has reached just before.
    HalfLoad,
    /// The transport and the bare pipe, each in plain text and over TLS.
    Tls,
    /// New connections over TLS.
    Handshakes,
    /// The producers at Apache's broker.
    Producers,
    /// Producers with and without automatic batches at Apache's broker.
    Batches,
    /// Producers that compress bodies of JSON at Apache's broker.
    Compression,
    /// Producers that keep the order of sharding keys at Apache's broker.
    Ordered,
    /// Transactions at Apache's broker.
    Transactions,
    /// The system calls of the producers there.
    SystemCalls,
    /// The producers at the embedded broker.
    EmbeddedBroker,
    /// The consumers at Apache's broker, with stored messages.
    Consumers,
    /// The time from send to receipt at a low rate.
    Receipts,
    /// The consumers with stored messages, on another core than Apache's broker.
    PinnedConsumers,
    /// The producers, on another core than Apache's broker.
    PinnedProducers,
    /// Clients that reach Apache's broker through a relay with a delay.
    Network(Scenario),
}

impl Part {
    /// The name on the command line and in the progress.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Network(scenario) => format!("{scenario:?}"),
            part => format!("{part:?}"),
        }
    }

    pub(crate) const fn is_pinned(self) -> bool {
        matches!(self, Self::PinnedConsumers | Self::PinnedProducers)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ComparedClient {
    pub(crate) name: String,
    pub(crate) program: ClientProgram,
    pub(crate) pending: usize,
    /// Counts the system calls of the process.
    pub(crate) counter: Option<SyscallCounter>,
}

impl From<ClientProgram> for ComparedClient {
    fn from(program: ClientProgram) -> Self {
        Self { name: program.name.clone(), program, pending: 0, counter: None }
    }
}

impl ComparedClient {
    /// The client with pending requests in addition to the load.
    pub(crate) fn with_pending(program: ClientProgram, pending: usize) -> Self {
        Self { name: with_pending(&program.name, pending), pending, ..program.into() }
    }

    fn run(&self, jvms: &mut Jvms, options: ClientOptions) -> Result<Measurement> {
        let measurement = match self.counter {
            Some(counter) => counter.run(&self.program, options)?,
            None => jvms.run(&self.program, &options)?,
        };
        if measurement.requests == 0 { Err("no request was completed".into()) } else { Ok(measurement) }
    }
}

/// The name of a client with pending requests.
pub(crate) fn with_pending(client: &str, pending: usize) -> String {
    format!("{client}, {pending} pending")
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.part.name(), self.load)
    }
}

impl Comparison {
    pub(crate) fn new<C: Into<ComparedClient>>(
        part: Part,
        load: Load,
        clients: impl IntoIterator<Item = C>,
        (rounds, millis): (usize, u64),
    ) -> Self {
        Self { part, load, clients: clients.into_iter().map(C::into).collect(), rounds, millis }
    }

    pub(crate) const fn backend(&self) -> Backend {
        match self.part {
            Part::Producers
            | Part::Batches
            | Part::Compression
            | Part::Ordered
            | Part::Transactions
            | Part::SystemCalls
            | Part::PinnedProducers => Backend::Apache,
            Part::EmbeddedBroker => Backend::Embedded,
            Part::Consumers | Part::Receipts | Part::PinnedConsumers => Backend::Stored,
            Part::Network(_) => Backend::Relayed,
            _ => Backend::Neutral,
        }
    }

    /// Warms the broker and Java's clients up, and runs all rounds. `rate` limits the requests per second.
    ///
    /// A run that fails is added to `failures` and has no measurement. A client that keeps failing is given
    /// up. The comparison itself fails only if its processes cannot be pinned.
    pub(crate) fn run(
        &self,
        server: &Server,
        jvms: &mut Jvms,
        rate: Option<u64>,
        failures: &mut Vec<String>,
    ) -> Result<Rounds> {
        if let Err(error) = self.warm_up_broker(server, jvms, rate) {
            failures.push(format!("{self}: the warm-up of the broker: {error}"));
        }
        let mut report = |client: &ComparedClient, error| {
            eprintln!("bench: {}: {error}", client.name);
            failures.push(format!("{self}: `{}`: {error}", client.name));
        };
        let mut warm_up_java = |jvms: &mut Jvms| {
            for client in self.clients.iter().filter(|client| client.program.java_role.is_some()) {
                self.with_options(server, client, rate, |options| jvms.warm_up(&client.program, &options))
                    .unwrap_or_else(|error| report(client, error));
            }
        };
        warm_up_java(jvms);
        if self.part.is_pinned() {
            let [of_servers, of_clients] = cores::two()?;
            for process in server.broker()?.cluster.process_ids() {
                cores::pin(process, of_servers)?;
            }
            jvms.pin_clients(of_clients)?;
            warm_up_java(jvms);
        }
        let mut measurements: Vec<Vec<Option<_>>> = Vec::new();
        for _ in 0..self.rounds {
            let round = self.clients.iter().enumerate().map(|(place, client)| {
                if measurements.iter().filter(|round| round[place].is_none()).count() >= MAX_FAILURES {
                    return None;
                }
                let mut run =
                    |rate| self.with_options(server, client, rate, |options| client.run(jvms, options));
                let measured = match self.part {
                    Part::HalfLoad => {
                        run(None).and_then(|full| run(Some(full.requests * 1_000_000_000 / full.wall_ns / 2)))
                    }
                    _ => run(rate),
                };
                measured.map_err(|error| report(client, error)).ok()
            });
            measurements.push(round.collect());
        }
        let clients = self.clients.iter().map(|client| client.name.clone()).collect();
        Ok(Rounds { part: self.part, load: self.load, clients, measurements })
    }

    /// Loads Apache's broker with rounds that are not measured.
    fn warm_up_broker(&self, server: &Server, jvms: &Jvms, rate: Option<u64>) -> Result<()> {
        let Server::Apache(broker) = server else { return Ok(()) };
        jvms.warm_up_broker(broker.process_id(), || {
            // Java's clients load the broker in their own warm-up.
            for client in self.clients.iter().filter(|client| client.program.java_role.is_none()) {
                self.with_options(server, client, rate, |options| client.program.run(&options))?;
            }
            Ok(())
        })
    }

    /// Calls `run` with the options of a client, when the server is ready for it.
    fn with_options<T>(
        &self,
        server: &Server,
        client: &ComparedClient,
        rate: Option<u64>,
        run: impl FnOnce(ClientOptions) -> Result<T>,
    ) -> Result<T> {
        let addresses = server.addresses();
        let options = |timed_topic, warm_up_ms| ClientOptions {
            server: addresses[0],
            broker: addresses.get(1).copied(),
            load: self.load,
            pending: client.pending,
            rate,
            timed_topic,
            tag: (self.part == Part::Network(Scenario::Filtered)).then(|| messages::TAG.to_owned()),
            handler_ms: match self.part {
                Part::Network(scenario) => scenario.handler_ms(),
                _ => None,
            },
            broker_process: server.broker().ok().map(Broker::process_id),
            warm_up_ms,
            millis: self.millis,
        };
        match server {
            Server::Own(_) => run(options(None, 100)),
            Server::Apache(broker) if self.part == Part::Receipts => {
                broker.with_timed_topic(|topic| run(options(Some(topic), 500)))
            }
            Server::Apache(_) if self.part == Part::Consumers => run(options(None, 200)),
            Server::Apache(broker) => {
                // Otherwise this client would share the processors with the work that the previous one has
                // left.
                broker.cluster.wait_for_index()?;
                // The first responses to thousands of single sends take that long, and so does a consumer to
                // adapt to a round trip.
                let starts_slowly = self.load.in_flight > 1_000 || self.backend() == Backend::Relayed;
                run(options(None, if starts_slowly { 400 } else { 200 }))
            }
        }
    }
}

/// The measurements of a comparison.
#[derive(Debug)]
pub(crate) struct Rounds {
    pub(crate) part: Part,
    pub(crate) load: Load,
    pub(crate) clients: Vec<String>,
    /// The measurements of each round, in the order of `clients`. A run that failed has none.
    pub(crate) measurements: Vec<Vec<Option<Measurement>>>,
}

impl Rounds {
    /// The metric of one client. `None` if it was not measured.
    pub(crate) fn metric(&self, client: &str, metric: Metric) -> Option<Quartiles> {
        let place = self.place(client)?;
        Quartiles::of(self.measurements.iter().filter_map(|round| (metric.of)(round[place].as_ref()?)))
    }

    /// The ratio of two clients' metrics, taken within each round.
    pub(crate) fn ratio(&self, client: &str, to: &str, metric: Metric) -> Option<Quartiles> {
        let (place, to) = (self.place(client)?, self.place(to)?);
        let ratio = |round: &Vec<Option<Measurement>>| {
            Some((metric.of)(round[place].as_ref()?)? / (metric.of)(round[to].as_ref()?)?)
        };
        Quartiles::of(self.measurements.iter().filter_map(ratio))
    }

    fn place(&self, client: &str) -> Option<usize> {
        self.clients.iter().position(|name| name == client)
    }
}

/// The measurements of a part under one load.
pub(crate) fn find(all: &[Rounds], part: Part, load: Load) -> Option<&Rounds> {
    all.iter().find(|rounds| (rounds.part, rounds.load) == (part, load))
}

/// The failed runs after which a client is left out of the later rounds.
const MAX_FAILURES: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metric::THREADS;

    #[test]
    fn a_ratio_is_taken_within_the_rounds_that_both_clients_completed() {
        let run = |threads| Some(Measurement { threads, ..Measurement::default() });
        let rounds = Rounds {
            part: Part::Producers,
            load: Load::new(1, 1, 1),
            clients: vec!["ours".to_owned(), "java".to_owned()],
            measurements: vec![vec![None, run(100)], vec![run(1), run(2)], vec![run(2), run(8)]],
        };
        assert_eq!(rounds.ratio("ours", "java", THREADS), Quartiles::of([0.5, 0.25]));
    }
}
