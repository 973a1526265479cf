//! A steady load on the brokers a and b through one fault, which must stop only the messages that need b.
//! Any 32 consecutive seeds pair every fault with every kind of sender and of keys. Set `SEEDS` to choose
//! them.

mod callers;
mod judge;
mod load;

use std::time::Duration;

use fastrand::Rng;
use rocketmq_client::{AutoBatch, MessageQueue, Producer, QueueSelector, TransactionState};
use tokio::time::{Instant, sleep};

use self::{
    judge::{Run, WINDOW},
    load::{Load, PACE},
};
use crate::{
    schedules::delivery_schedules::{
        seeded::{stream, with_runtime},
        seeds,
    },
    support::{
        group_brokers::END_TRANSACTION,
        group_network::{self, Cluster, Host, NAME_SERVER},
        network::MS,
        values::SECOND,
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The only name server restarts, and b registers long after a.
    NameServerRestart,
    /// The master of b stops.
    AbsentBroker,
    /// The master of b stores messages, and reports that no replica is available.
    ReplicaAway,
    /// The connections are reset after the brokers have applied commits. Each call is a transaction.
    LostCommitResponses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Senders {
    /// Each of a few workers awaits `send`.
    Workers,
    /// Each of a few workers awaits `send_batches`.
    Lists,
    /// One loop submits bursts, and does not wait for the receipts.
    Loop,
    /// Each message has a task, which sends or submits it.
    Tasks,
}

#[derive(Clone, Copy, Debug)]
struct Schedule {
    fault: Fault,
    senders: Senders,
    /// Whether there are eight keys, and not one for each call.
    has_few_keys: bool,
    has_checker: bool,
    timeout: Duration,
    latency: Duration,
    /// The time from the start of the fault until the producer has to be as good as new.
    duration: Duration,
}

impl Schedule {
    fn new(seed: u64) -> Self {
        use Fault::{AbsentBroker, LostCommitResponses, NameServerRestart, ReplicaAway};
        let mut rng = stream(seed, "schedule");
        let digit = |weight: u64| (seed / weight % 4) as usize;
        let fault = [NameServerRestart, AbsentBroker, ReplicaAway, LostCommitResponses][digit(1)];
        let has_few_keys = digit(16) % 2 == 1;
        Self {
            fault,
            senders: [Senders::Workers, Senders::Lists, Senders::Loop, Senders::Tasks][digit(4)],
            has_few_keys,
            has_checker: fault == LostCommitResponses && has_few_keys,
            timeout: rng.u32(2_500..=5_000) * MS,
            latency: rng.u32(1..=10) * MS,
            duration: rng.u32(if fault == NameServerRestart { 70..=110 } else { 110..=200 }) * SECOND,
        }
    }

    fn producer(self, host: &Host) -> Producer {
        let client = host.client().build().expect("valid settings");
        let builder =
            client.producer("shop").timeout(self.timeout).queue_selector(QueueSelector::JavaInteger);
        let builder = match self.senders {
            // A burst fills the batches of its queues, as a far greater load does with the default size.
            Senders::Loop => builder.auto_batch(AutoBatch::default().with_max_messages(2)),
            Senders::Workers | Senders::Lists | Senders::Tasks => builder,
        };
        let checked = |_| async { TransactionState::Unknown };
        let builder = if self.has_checker { builder.transaction_checker(checked) } else { builder };
        builder.build().expect("valid settings")
    }

    /// Causes the fault, and ends it after `duration`.
    async fn strike(self, cluster: &Cluster, host: &Host, mut rng: Rng) {
        let end = sleep(self.duration);
        match self.fault {
            Fault::NameServerRestart => {
                cluster.brokers().stop_master(NAME_SERVER);
                ["a", "b"].iter().for_each(|name| cluster.brokers().broker_mut(name).is_unlisted = true);
                sleep(rng.u32(1..20) * SECOND).await;
                cluster.brokers().restart_master(NAME_SERVER);
                sleep(rng.u32(..10) * SECOND).await;
                cluster.brokers().broker_mut("a").is_unlisted = false;
            }
            Fault::AbsentBroker => {
                let (brokers, has_replica) = (&mut cluster.brokers(), rng.bool());
                let broker = brokers.broker_mut("b");
                (broker.has_replica, broker.is_unlisted) = (has_replica, !has_replica);
                brokers.stop_master("b");
            }
            Fault::ReplicaAway => cluster.brokers().broker_mut("b").send_status = SLAVE_NOT_AVAILABLE,
            Fault::LostCommitResponses => {
                host.fail(END_TRANSACTION, group_network::Fault::DelayResponse(self.duration));
                sleep(PACE + 100 * MS).await;
                host.cut();
                host.heal();
            }
        }
        end.await;
        cluster.brokers().broker_mut("b").send_status = 0;
        cluster.brokers().restart_master("b");
    }
}

/// Runs the schedule of `seed`, and returns the rules that it has violated.
async fn simulate(seed: u64, schedule: Schedule) -> Vec<String> {
    let cluster = Cluster::default();
    for broker in ["a", "b"] {
        (0..2).for_each(|id| cluster.fill(&MessageQueue::new("orders", broker, id), 0));
    }
    tokio::spawn(cluster.clone().run_timers());
    let host = cluster.host();
    (host.path().latency, host.path().exchanges) = (schedule.latency, Some(Vec::new()));
    let producer = schedule.producer(&host);
    let load = Load::start(schedule, &producer);

    let mut rng = stream(seed, "fault");
    sleep(WINDOW + rng.u32(2_000..5_000) * MS).await;
    let began = Instant::now();
    schedule.strike(&cluster, &host, rng).await;
    let ended = Instant::now();

    sleep(5 * SECOND).await;
    let refused_new_key = load.submit_new_keys().await.err();
    producer.resume_all_keys();
    let resumed = Instant::now();
    sleep(WINDOW).await;
    let calls = load.stop().await;
    let stopping = Instant::now();
    producer.shutdown(30 * SECOND).await;
    let shutdown = stopping.elapsed();
    let exchanges = host.path().exchanges.take().unwrap_or_default();
    let run = Run { schedule, began, ended, resumed, refused_new_key, shutdown, calls, exchanges };
    run.violations(&cluster.brokers())
}

#[test]
fn bystanders_keep_their_rate_through_any_fault() {
    let mut report = String::new();
    for seed in seeds(32) {
        let schedule = Schedule::new(seed);
        let violations = with_runtime(seed, |runtime| runtime.block_on(simulate(seed, schedule)));
        if !violations.is_empty() {
            report += &format!("\nSEEDS={seed} {schedule:?}\n  {}", violations.join("\n  "));
        }
    }
    assert!(report.is_empty(), "{report}");
}

const SLAVE_NOT_AVAILABLE: i32 = 11;
