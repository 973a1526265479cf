//! The group consumer beside Java's push consumer. `groups/method.md` describes the measurements.

pub(crate) mod idle;
pub(crate) mod members;
mod moves;
mod page;
mod process;
mod topics;

use std::time::Duration;

use tokio::task::JoinSet;

use self::{
    moves::{Group, Move},
    process::MemberProcess,
    topics::{BACKLOG, KEYED, LIVE, STORED},
};
use crate::{
    Measurement, Result, broker::Broker, foreign, jvm, loads::CONSUMER_LOAD, program::ClientProgram,
    thresholds::Check,
};

/// The rounds of one load. Each has our result, followed by Java's.
type Pairs<T> = Vec<[T; 2]>;

#[derive(Default)]
struct Figures {
    backlog: Pairs<Measurement>,
    /// For each of [`ORDERED_CONCURRENCY`].
    ordered: [Pairs<Measurement>; 2],
    /// A join and a leave.
    moves: Pairs<[Move; 2]>,
}

/// Measures both clients, and returns the text of the page and the check of its threshold.
pub(crate) fn measure(
    broker: &Broker,
    max_rounds: usize,
    warm_up_limit: Duration,
) -> Result<(String, Vec<Check>)> {
    let Broker { cluster, runtime, producer, .. } = broker;
    cluster.create_topic(LIVE, QUEUES)?;
    cluster.create_topic(KEYED, QUEUES)?;
    runtime.block_on(topics::store_keyed(producer))?;
    broker.fill(BACKLOG, BACKLOG_QUEUES, STORED)?;
    let start = |program| MemberProcess::start(program, cluster.namesrv());
    let mut clients = [start(ClientProgram::members())?, start(foreign::members()?)?];
    let mut figures = Figures::default();
    let rounds = max_rounds.min(3);
    figures.measure_backlog(&mut clients, max_rounds.min(BACKLOG_ROUNDS), warm_up_limit)?;
    figures.measure_order(&mut clients, rounds)?;
    let mut senders = JoinSet::new();
    for queue in 0..QUEUES {
        senders.spawn_on(topics::send_steadily(producer.clone(), queue), runtime.handle());
    }
    let moved = figures.measure_moves(&mut clients, rounds);
    if let Some(failed) = senders.try_join_next() {
        failed??;
    }
    moved.map(|()| (page::text(&figures), vec![page::check_memory(&figures)]))
}

impl Figures {
    fn measure_backlog(
        &mut self,
        [ours, java]: &mut [MemberProcess; 2],
        rounds: usize,
        warm_up_limit: Duration,
    ) -> Result<()> {
        let drain = |client: &mut MemberProcess| client.measure("concurrent", BACKLOG, CONCURRENCY, STORED);
        drain(ours)?;
        eprintln!("  a backlog in {BACKLOG_QUEUES} queues");
        jvm::warm_up("java", 2 * warm_up_limit, jvm::SETTLED_RUNS, || drain(java))?;
        for _ in 0..rounds {
            self.backlog.push([drain(ours)?, drain(java)?]);
        }
        Ok(())
    }

    fn measure_order(&mut self, [ours, java]: &mut [MemberProcess; 2], rounds: usize) -> Result<()> {
        eprintln!("  order");
        for _ in 0..rounds {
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
        eprintln!("  joins and leaves");
        let (mut java, mut ours) = (Group::start(java)?, Group::start(ours)?);
        for _ in 0..rounds {
            self.moves.push([ours.join_and_leave()?, java.join_and_leave()?]);
        }
        Ok(())
    }
}

const QUEUES: u32 = 4;
/// The grid has fewer queues.
const BACKLOG_QUEUES: u32 = 1_000;
const BACKLOG_ROUNDS: usize = 5;
const CONCURRENCY: usize = CONSUMER_LOAD.in_flight;
const ORDERED_CONCURRENCY: [usize; 2] = [CONCURRENCY, 256];
/// Messages for each handler that can run at the same time, so that a run takes about a second.
const ORDERED_CALLS: u32 = 100;
/// The time limit of each step.
const LIMIT: Duration = Duration::from_secs(120);
