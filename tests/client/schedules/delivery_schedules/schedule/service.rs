//! Schedules of a service: episodes of work and faults, each followed by an audit and an idle period.
//!
//! Durations are log-uniform, from a second to hours. Every client and broker timer is therefore tested with
//! both shorter and longer events.

use std::time::Duration;

use fastrand::Rng;

use super::{Group, Kind, Limits, Profile, Schedule, Step, pick, request_faults};
use crate::support::{
    group_brokers::{END_TRANSACTION, LOCK},
    group_network::{ANY, GROUP},
    network::{ACK, COMMIT, COMMITTED, HEARTBEAT, MEMBERS, MS, POP, PULL, ROUTE, SEND},
    values::{HOUR, MINUTE, SECOND},
};

pub(crate) const ORDERS: &str = "orders";
pub(crate) const EVENTS: &str = "events";
pub(crate) const MAILS: &str = "mails";
pub(crate) const CLICKS: &str = "clicks";
pub(crate) const PRICES: &str = "prices";
/// A topic that another service reads. It is the only topic on its broker, so only transactions keep a client
/// registered there.
pub(crate) const PAYMENTS: &str = "payments";
pub(crate) const PAYMENTS_BROKER: &str = "c";
pub(crate) const BROKERS: [&str; 3] = ["a", "b", PAYMENTS_BROKER];
pub(crate) const TAG: &str = "wanted";

/// The broker of each queue of the topics that the service reads.
pub(crate) const QUEUES: [(&str, &[&str]); 5] = [
    (ORDERS, &["a", "a", "b"]),
    (EVENTS, &["b", "b"]),
    (MAILS, &["a", "a", "a", "a", "a", "b"]),
    (PRICES, &["a", "b"]),
    (CLICKS, &["a"]),
];

/// Each process has a consumer of each group. Only the first process, which is never replaced, has the pull
/// consumer.
pub(super) const GROUPS: [Group; 5] = [
    Group::new(GROUP, &[ORDERS], Kind::Group),
    Group::new("ledger", &[EVENTS], Kind::KeyOrderedGroup),
    Group { batch: Some((16, SECOND)), ..Group::new("mailer", &[MAILS], Kind::Pop) },
    Group::new("pricing", &[PRICES], Kind::Pop),
    Group {
        tag: Some(TAG),
        batch: Some((100, Duration::from_secs(5))),
        ..Group::new("export", &[CLICKS], Kind::Pull)
    },
];

#[derive(Clone, Copy, Debug)]
pub(crate) enum ServiceStep {
    /// Sets the producers' load until the next audit.
    Load(Load),
    /// Another service stores a backlog in this topic all at once.
    Backlog(&'static str, Backlog),
    /// A process submits this many messages of 10 kB.
    Import(usize),
    /// The bytes per second of each link, until the next audit.
    Bandwidth(u32),
    /// Like `Bandwidth`, but only for the direction towards the brokers.
    Upstream(u32),
    /// The brokers' `maxMessageSize`, until the next audit.
    MaxMessageSize(usize),
    /// Brokers refuse all sends with status 215.
    Throttle(Duration),
    /// One process cannot reach any server.
    Partition(Duration),
    CloseForWriting(&'static str, Duration),
    Restart(Restart),
    /// The routes lack a running broker, as after a restart of the name server.
    Unlist(&'static str, Duration),
    /// The master of a broker stops, and its replica is elected after this time.
    Failover(&'static str, Duration),
    /// An operator moves the group of this topic back in one queue.
    Rewind(&'static str),
    /// All handlers fail.
    DatabaseFails(Duration),
    /// All handlers wait.
    DatabaseHangs(Duration),
    /// The next process to exit writes the rows of five payments, and commits none of their transactions.
    AbandonPayments,
    /// Creates, uses and removes this many topics, each with its own producer and consumer.
    Churn(usize),
    /// Stops the load, waits until nothing is outstanding, and checks the cost since the last audit.
    Audit,
    /// Measures the idle first process's tasks, heap and tables, and compares them with the first
    /// measurement.
    Census,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The mean time between two calls of a process.
    pub(crate) pause: Duration,
    pub(crate) max_body: usize,
    /// The maximum duration of a slow handler call.
    pub(crate) max_work: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Backlog {
    /// 1,200 messages whose handlers take 3 s.
    Slow,
    /// 2,200 messages of one queue, the first of which hangs for this time.
    Hung(Duration),
    /// 800 messages of one queue, half of them with one key.
    HotKey,
    /// 20,000 messages of one queue, of which one in a hundred has the tag.
    Sparse,
    /// Twelve messages of 4 MiB.
    Large,
    /// 20 messages of one queue that fail once, each with 150 kB that cannot be compressed.
    Failing,
    /// Two messages in each queue, whose handlers take this time.
    Long(Duration),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Restart {
    pub(crate) broker: &'static str,
    pub(crate) outage: Duration,
    /// The broker does not save its offsets first.
    pub(crate) is_kill: bool,
    /// How long the name server keeps the broker in its routes.
    pub(crate) listed_for: Duration,
}

impl Schedule {
    /// A service with two processes.
    pub(crate) fn scripted_service(steps: &[Step]) -> Self {
        Self { profile: Profile::Service, ..Self::scripted(Kind::Group, steps) }
    }

    /// A service that goes through one episode of faults, each of up to `longest`.
    pub(crate) fn of_service_faults(seed: u64, longest: Duration) -> Self {
        let mut script = Script::new(seed, longest);
        script.steps.extend(vec![Step::Join; script.processes - 2]);
        if seed % 8 == 3 {
            script.large_backlog()
        } else if seed % 8 == 7 {
            script.rolling_upgrade()
        } else {
            script.faults()
        }
        Self { seed, ..Self::scripted_service(&script.steps) }
    }

    /// A service that goes through a reset, an election and a restart of the name server, in any order and
    /// with no idle time.
    pub(crate) fn of_service_operations(seed: u64) -> Self {
        let mut script = Script::new(seed, MINUTE);
        script.steps.extend(vec![Step::Join; script.processes - 2]);
        let mut episodes = [Script::reset, Script::election, Script::name_server_restart];
        script.rng.shuffle(&mut episodes);
        for episode in episodes {
            episode(&mut script);
            script.add(ServiceStep::Audit);
        }
        Self { seed, ..Self::scripted_service(&script.steps) }
    }

    /// A service whose handlers all fail at once on a slow link, and outlast a hand-over.
    pub(crate) fn of_service_handlers(seed: u64) -> Self {
        let mut script = Script::new(seed, MINUTE);
        script.scale(Step::Join, script.processes - 2);
        script.failure_burst();
        script.add(ServiceStep::Audit);
        script.long_handlers_in_deployment();
        Self { seed, ..Self::scripted_service(&script.steps) }
    }

    /// A service with two to four processes that runs for at least `span`. A run of more than a day measures
    /// resource use on its first and last days.
    pub(crate) fn of_service(seed: u64, span: Duration) -> Self {
        let mut script = Script::new(seed, (span / 10).min(12 * HOUR));
        script.scale(Step::Join, script.processes - 2);
        let mut has_census = false;
        // Consecutive seeds begin with different episodes, so a few short schedules cover them all.
        for number in seed as usize * EPISODES.len().div_ceil(3).. {
            if script.elapsed >= span {
                break;
            }
            EPISODES[number % EPISODES.len()](&mut script);
            script.add(ServiceStep::Audit);
            script.idle(SECOND);
            if !has_census && script.elapsed >= 16 * HOUR {
                script.census();
                has_census = true;
            }
        }
        if has_census {
            script.census();
        }
        Self { seed, ..Self::scripted_service(&script.steps) }
    }
}

/// A log-uniform duration between `shortest` and `longest`.
pub(crate) fn between(rng: &mut Rng, shortest: Duration, longest: Duration) -> Duration {
    let time = shortest.mul_f64(longest.div_duration_f64(shortest).max(1.0).powf(rng.f64()));
    Duration::from_millis(time.as_millis() as u64)
}

const EPISODES: [fn(&mut Script); 18] = [
    Script::busy_period,
    Script::restart_in_backlog,
    Script::hung_handler,
    Script::import,
    Script::faults,
    Script::reset,
    Script::crash_after_idle_period,
    Script::join_at_hot_key,
    Script::large_backlog,
    Script::deployment,
    Script::faults,
    Script::election,
    Script::rolling_upgrade,
    Script::sparse_backlog,
    Script::pauses_and_limits,
    Script::name_server_restart,
    Script::churn,
    Script::faults,
];

/// A builder for a service's schedule.
struct Script {
    rng: Rng,
    steps: Vec<Step>,
    processes: usize,
    /// The broker that has elections. The other one has no replica.
    replicated: &'static str,
    /// A lower bound on the duration of the steps so far.
    elapsed: Duration,
    /// The maximum duration of an idle period or a fault.
    longest: Duration,
}

impl Script {
    fn new(seed: u64, longest: Duration) -> Self {
        let processes = 2 + seed as usize % 3;
        let mut rng = Rng::with_seed(seed);
        let replicated = pick(&mut rng, ["a", "b"]);
        Self { rng, steps: Vec::new(), processes, replicated, elapsed: Duration::ZERO, longest }
    }

    fn add(&mut self, step: ServiceStep) {
        self.steps.push(Step::Service(step));
        self.elapsed += match step {
            ServiceStep::Census => HOUR,
            ServiceStep::Churn(_) => 12 * MINUTE,
            _ => Duration::ZERO,
        };
    }

    fn time(&mut self, shortest: Duration, longest: Duration) -> Duration {
        between(&mut self.rng, shortest, longest.min(self.longest))
    }

    fn sleep(&mut self, time: Duration) {
        self.steps.push(Step::Sleep(time));
        self.elapsed += time;
    }

    fn sleep_up_to(&mut self, longest: Duration) {
        let time = self.time(SECOND, longest);
        self.sleep(time);
    }

    /// Adds an idle period. During a long one, the service scales down to two processes.
    fn idle(&mut self, shortest: Duration) {
        let time = self.time(shortest, self.longest);
        let spare = if time > 30 * MINUTE { self.processes - 2 } else { 0 };
        self.scale(Step::Leave(30 * SECOND), spare);
        self.sleep(time);
        self.add(ServiceStep::Audit);
        self.scale(Step::Join, spare);
    }

    /// Lets `count` processes join or leave, and waits until that is over.
    fn scale(&mut self, step: Step, count: usize) {
        if count > 0 {
            self.steps.extend(vec![step; count]);
            self.sleep(2 * MINUTE);
            self.add(ServiceStep::Audit);
        }
    }

    fn load(&mut self, pause: Duration, max_body: usize) {
        self.add(ServiceStep::Load(Load { pause, max_body, max_work: (self.longest / 4).min(30 * MINUTE) }));
    }

    /// A load with small bodies and fast handlers, which excuses no delay or duplicate.
    fn light_load(&mut self) {
        self.add(ServiceStep::Load(Load { pause: SECOND, max_body: 2_000, max_work: SECOND }));
    }

    fn census(&mut self) {
        self.add(ServiceStep::Census);
        self.scale(Step::Join, self.processes - 1);
    }
}

/// The episodes.
impl Script {
    fn busy_period(&mut self) {
        let time = self.time(5 * MINUTE, 3 * HOUR);
        self.load(SECOND, 4 << 20);
        for _ in 0..10 {
            self.sleep(time / 10);
            self.add(ServiceStep::Throttle(200 * MS));
        }
    }

    fn restart_in_backlog(&mut self) {
        self.add(ServiceStep::Backlog(ORDERS, Backlog::Slow));
        self.sleep(7 * SECOND);
        let outage = self.time(30 * SECOND, 110 * SECOND);
        self.add(ServiceStep::Restart(Restart {
            broker: "a",
            outage,
            is_kill: false,
            listed_for: 2 * MINUTE,
        }));
        self.sleep(outage);
    }

    fn hung_handler(&mut self) {
        let time = self.time(3 * MINUTE, HOUR);
        for topic in [ORDERS, EVENTS, MAILS, CLICKS] {
            self.add(ServiceStep::Backlog(topic, Backlog::Hung(time)));
        }
        self.load(10 * SECOND, 2_000);
        self.sleep(time.min(15 * MINUTE));
    }

    fn import(&mut self) {
        let rate = pick(&mut self.rng, [500_000, 1_000_000]);
        self.add(ServiceStep::Bandwidth(rate));
        self.add(ServiceStep::MaxMessageSize(65_536));
        self.light_load();
        self.add(ServiceStep::Import(1_000));
        self.sleep(30 * SECOND);
    }

    fn failure_burst(&mut self) {
        let rate = pick(&mut self.rng, [300_000, 500_000]);
        self.add(ServiceStep::Upstream(rate));
        self.light_load();
        self.sleep_up_to(10 * SECOND);
        self.add(ServiceStep::Backlog(ORDERS, Backlog::Failing));
        self.sleep(30 * SECOND);
    }

    fn long_handlers_in_deployment(&mut self) {
        let work = self.time(12 * SECOND, MINUTE);
        self.light_load();
        self.add(ServiceStep::Backlog(ORDERS, Backlog::Long(work)));
        self.sleep(SECOND);
        self.replace_process();
    }

    fn crash_after_idle_period(&mut self) {
        self.idle(12 * MINUTE);
        self.add(ServiceStep::AbandonPayments);
        let unnoticed = pick(&mut self.rng, [Duration::ZERO, 3 * MINUTE]);
        self.steps.push(Step::Crash(unnoticed));
        if self.rng.bool() {
            self.add(ServiceStep::CloseForWriting(PAYMENTS_BROKER, 9 * MINUTE));
            self.sleep(9 * MINUTE);
        }
        self.add(ServiceStep::Audit);
        self.scale(Step::Join, 1);
    }

    fn join_at_hot_key(&mut self) {
        self.scale(Step::Leave(30 * SECOND), self.processes - 1);
        for _ in 0..3 {
            self.add(ServiceStep::Backlog(EVENTS, Backlog::HotKey));
        }
        self.sleep(8 * SECOND);
        self.steps.extend(vec![Step::Join; self.processes - 1]);
    }

    fn large_backlog(&mut self) {
        self.store_large_messages(SECOND);
        self.sleep(MINUTE);
    }

    /// Large messages on a slow link, alongside a load of small messages.
    fn store_large_messages(&mut self, pause: Duration) {
        let rate = pick(&mut self.rng, [1_000_000, 2_000_000, 12_500_000]);
        self.add(ServiceStep::Bandwidth(rate));
        self.load(pause, 2_000);
        self.sleep_up_to(20 * SECOND);
        let topic = pick(&mut self.rng, [ORDERS, EVENTS, MAILS, CLICKS]);
        self.add(ServiceStep::Backlog(topic, Backlog::Large));
    }

    fn deployment(&mut self) {
        self.light_load();
        for _ in 1..self.processes {
            self.replace_process();
        }
    }

    fn replace_process(&mut self) {
        let mut steps = [Step::Join, Step::Leave(30 * SECOND)];
        self.rng.shuffle(&mut steps);
        for step in steps {
            self.steps.push(step);
            self.sleep_up_to(MINUTE);
        }
    }

    fn reset(&mut self) {
        let rewinds = [ORDERS, EVENTS, MAILS, CLICKS].map(ServiceStep::Rewind);
        self.light_load();
        self.sleep(MINUTE);
        self.perhaps_in_deployment(&rewinds);
    }

    fn election(&mut self) {
        self.light_load();
        self.sleep_up_to(MINUTE);
        // A replica fetches the offsets of its master every 10 s.
        self.steps.push(Step::CopyOffsets);
        self.sleep_up_to(10 * SECOND);
        let failover = ServiceStep::Failover(self.replicated, self.time(SECOND, 30 * SECOND));
        self.perhaps_in_deployment(&[failover]);
    }

    fn name_server_restart(&mut self) {
        self.light_load();
        self.sleep_up_to(MINUTE);
        let unlist = ServiceStep::Unlist(pick(&mut self.rng, ["a", "b"]), self.time(5 * SECOND, 30 * SECOND));
        self.perhaps_in_deployment(&[unlist]);
    }

    /// Adds `event`. Two times in three, a process is replaced within milliseconds or seconds of it.
    fn perhaps_in_deployment(&mut self, event: &[ServiceStep]) {
        let mut parts = vec![Vec::from_iter(event.iter().copied().map(Step::Service))];
        if self.rng.u8(..3) > 0 {
            parts.extend([vec![Step::Join], vec![Step::Leave(30 * SECOND)]]);
        }
        self.rng.shuffle(&mut parts);
        for part in parts {
            self.steps.extend(part);
            let pause = self.time(10 * MS, 20 * SECOND);
            self.sleep(pause);
        }
        self.sleep(MINUTE);
    }

    fn rolling_upgrade(&mut self) {
        self.load(3 * SECOND, 100_000);
        for broker in BROKERS {
            let draining = self.time(SECOND, 15 * MINUTE);
            let outage = self.time(6 * SECOND, 5 * MINUTE);
            self.add(ServiceStep::CloseForWriting(broker, draining + outage));
            self.sleep(draining);
            self.add(ServiceStep::Restart(Restart {
                broker,
                outage,
                is_kill: false,
                listed_for: Duration::ZERO,
            }));
            self.sleep(outage);
            self.sleep_up_to(3 * MINUTE);
        }
    }

    fn sparse_backlog(&mut self) {
        self.add(ServiceStep::Backlog(CLICKS, Backlog::Sparse));
        self.load(10 * SECOND, 2_000);
        self.sleep(5 * MINUTE);
    }

    fn pauses_and_limits(&mut self) {
        self.steps.push(Step::Limit(Limits { rate: 2, concurrency: 8, time: MINUTE }));
        self.add(ServiceStep::Backlog(ORDERS, Backlog::Slow));
        for _ in 0..30 {
            self.steps.push(Step::Pause(100 * MS));
            self.sleep(SECOND);
        }
    }

    fn churn(&mut self) {
        let topics = if self.longest > HOUR { 150 } else { 6 };
        self.add(ServiceStep::Churn(topics));
    }

    /// Up to three faults that may overlap, under a load that continues after them.
    fn faults(&mut self) {
        let time = self.time(SECOND, 3 * HOUR);
        let pause = (time / 300).max(SECOND);
        let topic = pick(&mut self.rng, [ORDERS, EVENTS, MAILS]);
        match self.rng.u8(..4) {
            0 => self.store_large_messages(pause),
            1 => {
                self.add(ServiceStep::Backlog(topic, Backlog::Slow));
                self.load(pause, 2_000);
            }
            _ => self.load(pause, 4 << 20),
        }
        self.sleep_up_to(MINUTE);
        // Only one fault cuts a process off from the brokers for long. Otherwise no transaction checker might
        // remain reachable.
        self.long_fault(time);
        for _ in 0..self.rng.u8(..3) {
            self.sleep_up_to(time);
            self.short_fault();
        }
        self.sleep(time + 90 * SECOND);
    }

    fn long_fault(&mut self, time: Duration) {
        let rng = &mut self.rng;
        let step = match rng.u8(..10) {
            0..3 => ServiceStep::Restart(Restart {
                broker: pick(rng, BROKERS),
                outage: time,
                is_kill: rng.bool(),
                listed_for: pick(rng, [0, 2]) * MINUTE,
            }),
            3 => ServiceStep::Partition(time),
            4 => ServiceStep::Throttle(time),
            5 => ServiceStep::DatabaseFails(time.min(20 * MINUTE)),
            6 => ServiceStep::DatabaseHangs(time.min(20 * MINUTE)),
            _ => {
                let codes = [
                    ANY,
                    ANY,
                    ROUTE,
                    HEARTBEAT,
                    MEMBERS,
                    LOCK,
                    PULL,
                    POP,
                    ACK,
                    COMMIT,
                    COMMITTED,
                    SEND,
                    END_TRANSACTION,
                ];
                let faults = request_faults(rng);
                return self.steps.push(Step::Fail(pick(rng, codes), pick(rng, faults), time));
            }
        };
        self.add(step);
    }

    fn short_fault(&mut self) {
        let unnoticed = pick(&mut self.rng, [0, 0, 5, 180]) * SECOND;
        match self.rng.u8(..3) {
            0 => self.steps.push(Step::Cut(unnoticed)),
            1 => self.steps.extend([Step::Crash(unnoticed), Step::Join]),
            _ => self.replace_process(),
        }
    }
}
