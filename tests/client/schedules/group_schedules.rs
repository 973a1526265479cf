//! Guarantees of a consumer group for any schedule of its members, their handlers and the network.
//!
//! A seed fixes the steps. The order of simultaneous events also depends on hashes and on the runtime, so a failure shows its history.

use std::{
    collections::BTreeSet,
    num::NonZeroUsize,
    sync::{Arc, Mutex},
    time::Duration,
};

use fastrand::Rng;
use rocketmq_client::{GroupConsumer, MessageFilter, MessageQueue, ReceivedMessage};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};

use crate::{
    pull::scripted::SECOND,
    support::{
        group_brokers::{LOCK, UNLOCK},
        group_network::{ANY, Cluster, Fault, GROUP, Host, Order, record_of, within},
        network::{COMMIT, COMMITTED, HEARTBEAT, MEMBERS, MS, PULL, ROUTE, SEND, lock, seed_once},
    },
};

#[derive(Clone, Copy, Debug)]
struct Schedule {
    seed: u64,
    order: Order,
    /// No member crashes and no request fails. Handlers still fail, notices are lost and routes are stale.
    is_graceful: bool,
    defect: Option<Defect>,
}

/// A planted fault, which the checks have to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    /// Members report success for messages that have failed.
    AckOfFailures,
    /// Members are concurrent although the order matters.
    NoOrder,
    /// Commits are confirmed and not stored.
    NoCommits,
    /// A member is listed that takes no queues.
    IdleMember,
}

/// What happens next, to the cluster or to one of the members.
#[derive(Clone, Copy, Debug)]
enum Step {
    Join,
    Leave(Duration),
    AddQueue,
    LoseNotices(bool),
    StaleRoutes(bool),
    Pause(Duration),
    /// Brokers notice it after this time.
    Crash(Duration),
    Cut(Duration),
    /// The requests with a code fail for some time.
    Fail(i32, Fault, Duration),
}

impl Step {
    fn random(rng: &mut Rng, Schedule { order, is_graceful, .. }: Schedule) -> Self {
        match rng.u8(..if is_graceful { 10 } else { 20 }) {
            0..3 => Self::Join,
            3..6 => Self::Leave(30 * SECOND),
            6 => Self::AddQueue,
            7 => Self::LoseNotices(rng.bool()),
            8 => Self::StaleRoutes(rng.bool()),
            // A paused member cannot finish the messages that other keys have overtaken.
            9 if is_graceful && order == Order::ByKey => Self::Join,
            9 => Self::Pause(rng.u32(..2_000) * MS),
            10 => Self::Leave(rng.u32(..100) * MS),
            11..13 => Self::Crash(pick(rng, [0, 0, 0, 20]) * SECOND),
            13..15 => Self::Cut(pick(rng, [0, 0, 5]) * SECOND),
            _ => {
                let codes = [ANY, ROUTE, HEARTBEAT, MEMBERS, LOCK, UNLOCK, PULL, COMMIT, COMMITTED, SEND];
                let delay = rng.u32(..5_000) * MS;
                let faults =
                    [Fault::Lose, Fault::Refuse(2, "busy"), Fault::Delay(delay), Fault::DelayResponse(delay)];
                Self::Fail(pick(rng, codes), pick(rng, faults), pick(rng, [1, 4, 10, 70]) * SECOND)
            }
        }
    }
}

fn pick<T: Copy, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    choices[rng.usize(..N)]
}

/// The handler of all members, which checks what it is given.
struct Application {
    schedule: Schedule,
    cluster: Cluster,
    began: Instant,
    /// The records that have been given to a handler, unless it has failed.
    taken: Mutex<BTreeSet<usize>>,
    history: Mutex<Vec<String>>,
}

impl Application {
    async fn handle(self: Arc<Self>, member: Arc<str>, message: ReceivedMessage) -> Result<(), &'static str> {
        let index = record_of(&message);
        self.note(format!("{member} begins {index}: {} at {}", message.queue(), message.queue_offset()));
        self.check(&member, index);
        sleep(fastrand::u32(..if fastrand::u8(..10) == 0 { 3_000 } else { 100 }) * MS).await;
        if fastrand::u8(..10) == 0 {
            self.note(format!("{member} fails {index}"));
            lock(&self.taken).remove(&index);
            return if self.schedule.defect == Some(Defect::AckOfFailures) {
                Ok(())
            } else {
                Err("no stock")
            };
        }
        self.note(format!("{member} finishes {index}"));
        self.cluster.brokers().log[index].is_finished = true;
        Ok(())
    }

    fn check(&self, member: &str, index: usize) {
        let (Schedule { order, is_graceful, .. }, brokers) = (self.schedule, &mut *self.cluster.brokers());
        let record = &brokers.log[index];
        if is_graceful && (!lock(&self.taken).insert(index) || record.is_finished) {
            brokers.violations.push(format!("{index} is a duplicate"));
        }
        if order == Order::Concurrent {
            return;
        }
        let overtaken = brokers.log[..index].iter().position(|it| {
            !it.is_finished && it.queue == record.queue && (order == Order::ByQueue || it.key == record.key)
        });
        brokers.violations.extend(overtaken.map(|earlier| format!("{index} overtakes {earlier}")));
        if brokers.lock_holder(GROUP, &record.queue) != Some(member) {
            brokers.violations.push(format!("{member} begins {index} without the lock"));
        }
    }

    fn note(&self, event: String) {
        lock(&self.history).push(format!("{:?} {event}", self.began.elapsed()));
    }
}

struct Simulation {
    application: Arc<Application>,
    cluster: Cluster,
    rng: Rng,
    queues: Vec<MessageQueue>,
    /// Members that have not joined yet, ordered by their random ids.
    spare: Vec<(Host, GroupConsumer)>,
    members: Vec<(Host, GroupConsumer, AbortHandle)>,
    /// Shutdowns, and the ends of faults and pauses.
    pending: JoinSet<()>,
}

impl Simulation {
    fn new(schedule: Schedule) -> Self {
        let (cluster, mut rng) = (Cluster::default(), Rng::with_seed(schedule.seed));
        let queues = [("orders", "a", 0), ("orders", "a", 1), ("orders", "b", 0), ("refunds", "b", 0)];
        let queues = Vec::from(queues.map(|(topic, broker, id)| MessageQueue::new(topic, broker, id)));
        queues.iter().for_each(|queue| cluster.fill(queue, 0));
        cluster.brokers().loses_notices = rng.bool();
        if schedule.defect == Some(Defect::IdleMember) {
            cluster.brokers().other_members.push("0@idle".into());
        }
        let order = if schedule.defect == Some(Defect::NoOrder) { Order::Concurrent } else { schedule.order };
        let (buffered, span) = (pick(&mut rng, [8, 32, 2_048]), pick(&mut rng, [2, 8, 2_000]));
        let build = |host: Host| {
            let builder = order.of(host.member()).subscribe("refunds", MessageFilter::All);
            // In a graceful schedule the handlers end in time.
            let builder =
                builder.handover_timeout(if schedule.is_graceful { 30 * SECOND } else { 2 * SECOND });
            (host, builder.max_buffered(buffered).max_span(span).build().expect("valid settings"))
        };
        let mut spare: Vec<_> = (0..6).map(|_| build(cluster.host())).collect();
        spare.sort_by_key(|(_, consumer)| consumer.member_id().to_owned());
        let (began, taken, history) = (Instant::now(), Mutex::default(), Mutex::default());
        let application = Arc::new(Application { schedule, cluster: cluster.clone(), began, taken, history });
        Self { application, cluster, rng, queues, spare, members: Vec::new(), pending: JoinSet::new() }
    }

    async fn run(&mut self) {
        self.join();
        self.join();
        for _ in 0..self.rng.u8(4..14) {
            for _ in 0..self.rng.u8(..16) {
                let queue = &self.queues[self.rng.usize(..self.queues.len())];
                self.cluster.brokers().send(queue, self.rng.u8(..3));
            }
            let longest = pick(&mut self.rng, [5, 200, 200, 4_000]);
            sleep(self.rng.u32(..longest) * MS).await;
            let step = Step::random(&mut self.rng, self.application.schedule);
            self.apply(step);
        }
        std::mem::take(&mut self.pending).join_all().await;
        self.members.iter().for_each(|(host, ..)| host.path().has_stale_routes = false);
        // An owner has to read its queue, too.
        self.queues.iter().for_each(|queue| self.cluster.fill(queue, 1));
        within(120 * SECOND, || self.unsettled().is_none()).await;
        let unsettled = self.unsettled();
        self.cluster.brokers().violations.extend(unsettled);
    }

    fn join(&mut self) {
        if self.spare.is_empty() {
            return;
        }
        let (host, consumer) = self.spare.remove(self.rng.usize(..self.spare.len()));
        host.path().max_latency = pick(&mut self.rng, [0, 3, 50]);
        if self.application.schedule.defect == Some(Defect::NoCommits) {
            host.fail(COMMIT, Fault::Refuse(0, ""));
        }
        let (application, running) = (self.application.clone(), consumer.clone());
        let id = Arc::<str>::from(consumer.member_id());
        application.note(format!("{id} joins"));
        let concurrency = NonZeroUsize::new(self.rng.usize(1..8)).expect("not zero");
        let cluster = self.cluster.clone();
        let task = tokio::spawn(async move {
            let handler = move |message| application.clone().handle(id.clone(), message);
            if let Err(error) = running.run(concurrency, handler).await {
                cluster.brokers().violations.push(format!("a run has ended: {error}"));
            }
        });
        self.members.push((host, consumer, task.abort_handle()));
    }

    fn apply(&mut self, step: Step) {
        let index = self.rng.usize(..self.members.len());
        let (host, consumer, task) = self.members[index].clone();
        self.application.note(format!("{} {step:?}", consumer.member_id()));
        match step {
            Step::Join => self.join(),
            Step::Leave(_) | Step::Crash(_) if self.members.len() + self.spare.len() == 1 => {}
            Step::Leave(bound) => {
                self.members.remove(index);
                self.pending.spawn(async move { _ = consumer.shutdown(bound).await });
            }
            Step::Crash(linger) => {
                self.members.remove(index);
                host.path().linger = linger;
                host.crash();
                task.abort();
            }
            Step::Cut(linger) => {
                host.path().linger = linger;
                host.cut();
            }
            Step::AddQueue => self.add_queue(),
            Step::LoseNotices(loses) => self.cluster.brokers().loses_notices = loses,
            Step::StaleRoutes(are_stale) => host.path().has_stale_routes = are_stale,
            Step::Pause(time) => {
                consumer.pause_all();
                self.after(time, move || consumer.resume_all());
            }
            Step::Fail(code, fault, time) => {
                host.path().faulty_broker = pick(&mut self.rng, [None, None, Some("a"), Some("b")]);
                host.fail(code, fault);
                self.after(time, move || host.heal());
            }
        }
        if self.members.is_empty() {
            self.join();
        }
    }

    /// Adds a queue, perhaps at a new broker. Members learn of it at different times.
    fn add_queue(&mut self) {
        let (topic, broker) =
            (pick(&mut self.rng, ["orders", "refunds"]), pick(&mut self.rng, ["a", "b", "c"]));
        let id = self.queues.iter().filter(|it| (it.topic(), it.broker()) == (topic, broker)).count();
        let queue = MessageQueue::new(topic, broker, id as u32);
        self.cluster.fill(&queue, 0);
        self.queues.push(queue);
    }

    fn after(&mut self, time: Duration, action: impl FnOnce() + Send + 'static) {
        self.pending.spawn(async move {
            sleep(time).await;
            action();
        });
    }

    /// The first queue that does not have one owner, or is not committed to its end.
    fn unsettled(&self) -> Option<String> {
        let assigned: Vec<_> =
            self.members.iter().flat_map(|(_, consumer, _)| consumer.assignment()).collect();
        self.cluster.brokers().queues.iter().find_map(|(name, queue)| {
            let owners = assigned.iter().filter(|it| *it == name).count();
            let (offset, end) = (queue.committed.unwrap_or(0), queue.records.len());
            (owners != 1 || offset != end)
                .then(|| format!("{name} has {owners} owners, at {offset} of {end}"))
        })
    }
}

/// Returns the violations and the history.
fn simulate(schedule: Schedule) -> (Vec<String>, Vec<String>) {
    // For handlers, latencies and the jitter of the clients. The first host must not replace this seed.
    seed_once();
    fastrand::seed(schedule.seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let mut simulation = Simulation::new(schedule);
        simulation.run().await;
        (simulation.cluster.brokers().violations.clone(), lock(&simulation.application.history).clone())
    })
}

/// Runs the third of the schedules that have `order`.
fn check(order: Order) {
    for seed in (0..SCHEDULES).filter(|seed| order_of(*seed) == order) {
        let schedule = Schedule { seed, order, is_graceful: seed % 5 < 2, defect: None };
        let (violations, history) = simulate(schedule);
        assert!(violations.is_empty(), "{schedule:?}: {violations:#?} in {history:#?}");
    }
}

const fn order_of(seed: u64) -> Order {
    Order::ALL[seed as usize % 3]
}

#[test]
fn unordered_members_finish_every_message_of_every_queue() {
    check(Order::Concurrent);
}

#[test]
fn ordered_members_also_keep_the_order_of_each_queue() {
    check(Order::ByQueue);
}

#[test]
fn members_ordered_by_key_also_keep_the_order_of_each_key() {
    check(Order::ByKey);
}

#[test]
fn the_checks_find_planted_faults() {
    for (defect, order, expected) in [
        (Defect::AckOfFailures, Order::Concurrent, "passes the unfinished message"),
        (Defect::NoOrder, Order::ByKey, "overtakes"),
        (Defect::NoOrder, Order::ByQueue, "without the lock"),
        (Defect::NoCommits, Order::Concurrent, "is a duplicate"),
        (Defect::IdleMember, Order::Concurrent, "has 0 owners"),
    ] {
        let schedules = (0..20).map(|seed| Schedule { seed, order, is_graceful: true, defect: Some(defect) });
        let mut violations = schedules.flat_map(|schedule| simulate(schedule).0);
        assert!(violations.any(|violation| violation.contains(expected)), "{defect:?}");
    }
}

/// Each takes about 0.4 s in a development build.
const SCHEDULES: u64 = if cfg!(feature = "slow") { 1_000 } else { 45 };
