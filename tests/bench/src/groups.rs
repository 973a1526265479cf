//! The group consumer beside Java's push consumer. `groups/method.md` describes the measurements.

pub(crate) mod members;
mod moves;
mod page;
mod process;
mod topics;

use std::time::Duration;

use rocketmq_client::Producer;
use rocketmq_tests::apache::{Cluster, ClusterSpec};
use tokio::{runtime::Builder, task::JoinSet};

use self::{
    moves::{Group, Move},
    process::MemberProcess,
    topics::{KEYED, LIVE, STORED},
};
use crate::{Measurement, Result, foreign, program::ClientProgram, targets::CONSUMER_LOAD, wire::GROUP};

/// The rounds of one load. Each has our result, followed by Java's.
type Pairs<T> = Vec<[T; 2]>;

#[derive(Default)]
struct Figures {
    /// For each of [`BACKLOG_QUEUES`].
    backlogs: [Pairs<Measurement>; 3],
    /// For each of [`ORDERED_CONCURRENCY`].
    ordered: [Pairs<Measurement>; 2],
    /// A join and a leave.
    moves: Pairs<[Move; 2]>,
}

/// Measures both clients, and returns the text of the page.
pub(crate) fn measure(rounds: usize) -> Result<String> {
    eprintln!("groups: starting a broker and storing messages");
    let cluster = Cluster::start(ClusterSpec::default())?;
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let producer = Producer::builder(GROUP).namesrv(&cluster.namesrv().to_string()).timeout(LIMIT).build()?;
    cluster.create_topic(LIVE, QUEUES)?;
    cluster.create_topic(KEYED, QUEUES)?;
    runtime.block_on(topics::store_keyed(&producer))?;
    for queues in BACKLOG_QUEUES {
        cluster.create_topic(&topics::backlog(queues), queues)?;
        runtime.block_on(topics::store(&producer, queues))?;
    }
    cluster.wait_for_index()?;
    let start = |program| MemberProcess::start(program, cluster.namesrv());
    let mut clients = [start(ClientProgram::members())?, start(foreign::members()?)?];
    let mut figures = Figures::default();
    figures.measure_backlogs(&mut clients, rounds)?;
    figures.measure_order(&mut clients, rounds)?;
    let mut senders = JoinSet::new();
    for queue in 0..QUEUES {
        senders.spawn_on(topics::send_steadily(producer.clone(), queue), runtime.handle());
    }
    let moved = figures.measure_moves(&mut clients, rounds);
    if let Some(failed) = senders.try_join_next() {
        failed??;
    }
    moved.map(|()| page::text(&figures))
}

impl Figures {
    fn measure_backlogs(&mut self, [ours, java]: &mut [MemberProcess; 2], rounds: usize) -> Result<()> {
        let drain = |client: &mut MemberProcess, place: usize| {
            client.measure("concurrent", &topics::backlog(BACKLOG_QUEUES[place]), CONCURRENCY, STORED)
        };
        eprintln!("groups: warming up");
        drain(ours, 0)?;
        let (mut least, mut settled) = (u64::MAX, 0);
        while settled < SETTLED_RUNS {
            let cost = drain(java, 0)?.cpu_ns;
            settled = if cost as f64 > least as f64 * (1.0 - SETTLED) { settled + 1 } else { 0 };
            least = least.min(cost);
        }
        // The few queues come first, since the peak of memory is that of the process.
        for places in [0..1, 1..3] {
            eprintln!("groups: backlogs in {:?} queues", &BACKLOG_QUEUES[places.clone()]);
            for place in (0..rounds).flat_map(|_| places.clone()) {
                self.backlogs[place].push([drain(ours, place)?, drain(java, place)?]);
            }
        }
        Ok(())
    }

    fn measure_order(&mut self, [ours, java]: &mut [MemberProcess; 2], rounds: usize) -> Result<()> {
        eprintln!("groups: order");
        // Timers set these rates, so they hardly vary.
        for _ in 0..rounds.min(3) {
            for (pairs, concurrency) in self.ordered.iter_mut().zip(ORDERED_CONCURRENCY) {
                pairs.push([
                    ours.measure("ordered", KEYED, concurrency, concurrency as u32 * ORDERED_CALLS)?,
                    java.measure("ordered", KEYED, concurrency, QUEUES * ORDERED_CALLS)?,
                ]);
            }
        }
        Ok(())
    }

    fn measure_moves(&mut self, [ours, java]: &mut [MemberProcess; 2], rounds: usize) -> Result<()> {
        eprintln!("groups: joins and leaves");
        let (mut java, mut ours) = (Group::start(java)?, Group::start(ours)?);
        for _ in 0..rounds {
            self.moves.push([ours.join_and_leave()?, java.join_and_leave()?]);
        }
        Ok(())
    }
}

const QUEUES: u32 = 4;
const BACKLOG_QUEUES: [u32; 3] = [QUEUES, 100, 1_000];
const CONCURRENCY: usize = CONSUMER_LOAD.in_flight;
const ORDERED_CONCURRENCY: [usize; 2] = [CONCURRENCY, 256];
/// Messages for each handler that can run at the same time, so that a run takes about two seconds.
const ORDERED_CALLS: u32 = 200;
/// The warm-up ends when the least cost of a run has not become lower by this part for some runs.
const SETTLED: f64 = 0.03;
const SETTLED_RUNS: usize = 3;
/// The time limit of each step.
const LIMIT: Duration = Duration::from_secs(120);
