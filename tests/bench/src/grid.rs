//! Each consumer in each shape of load, beside Java's listener of the same order. `grid/method.md` describes the measurements.

pub(crate) mod consumer;
mod figures;
mod picture;
mod row;
mod servers;

use std::{
    net::SocketAddr,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use self::{
    figures::{Figures, Steady},
    row::{Kind, Row, RowProcess},
    servers::{GridServers, RATE, Shape, Topic},
};
use crate::{Measurement, Result, jvm, musts::Check};

/// Over both brokers.
const QUEUES: [u32; 3] = [4, 64, 256];

/// Measures all cells, and draws them to `picture`. Returns the text of the page and the checks of its musts.
pub(crate) fn measure(
    max_rounds: usize,
    warm_up_limit: Duration,
    picture: &Path,
) -> Result<(String, Vec<Check>)> {
    let mut grid = Grid {
        began: Instant::now(),
        servers: GridServers::start()?,
        processes: Row::all().map(RowProcess::start).collect::<Result<_>>()?,
        rounds: max_rounds.min(3),
        figures: Figures::default(),
    };
    grid.warm_up(Kind::Java, warm_up_limit)?;
    grid.measure_rates(|kind| kind != Kind::Pop)?;
    grid.measure_variants()?;
    for queues in QUEUES {
        grid.measure_steady(queues)?;
    }
    // POP is the last, because its acks leave work at the brokers.
    grid.warm_up(Kind::Pop, warm_up_limit)?;
    grid.measure_rates(|kind| kind == Kind::Pop)?;
    grid.progress("done");
    picture::draw(&grid.figures.tables(), picture)?;
    Ok((grid.figures.text(), grid.figures.checks()))
}

struct Grid {
    began: Instant,
    /// They end before the servers do.
    processes: Vec<RowProcess>,
    servers: GridServers,
    rounds: usize,
    figures: Figures,
}

impl Grid {
    /// Lets Java's processes compile their code, and the brokers that for the requests of `kind`.
    fn warm_up(&mut self, kind: Kind, limit: Duration) -> Result<()> {
        self.progress("warm-up");
        let (namesrv, topic) = (self.servers.namesrv(), Topic::new(Shape::Backlog, QUEUES[1]));
        for process in self.processes.iter_mut().filter(|process| process.row.kind == kind) {
            let mut run = || process.drain(PLAIN, namesrv, topic);
            if kind == Kind::Java {
                jvm::warm_up("java", limit, 1, run)?;
            } else {
                run()?;
            }
        }
        Ok(())
    }

    fn measure_rates(&mut self, is_chosen: impl Fn(Kind) -> bool) -> Result<()> {
        for topic in Topic::with_rates() {
            self.progress(&topic.to_string());
            // A round that reads a whole backlog takes up to a minute.
            let rounds = if topic.is_read_whole() { self.rounds.min(2) } else { self.rounds };
            for _ in 0..rounds {
                for process in self.processes.iter_mut().filter(|process| is_chosen(process.row.kind)) {
                    let measured = process.drain(PLAIN, self.servers.namesrv(), topic)?;
                    self.figures.rates.entry((process.row, topic)).or_default().push(measured);
                }
            }
        }
        Ok(())
    }

    fn measure_variants(&mut self) -> Result<()> {
        let (namesrv, backlog) = (self.servers.namesrv(), Topic::new(Shape::Backlog, QUEUES[0]));
        self.measure_variant("`run_batches`", "batches", namesrv, backlog)?;
        self.measure_variant("compressed bodies", PLAIN, namesrv, Topic::COMPRESSED)?;
        self.servers.set_slow_broker(true);
        self.measure_variant("one slow broker", PLAIN, namesrv, Topic { is_half_read: true, ..backlog })?;
        self.servers.set_slow_broker(false);
        let proxy = self.servers.start_proxy()?;
        // The proxy is a new JVM.
        self.measure_pair(PLAIN, proxy.address(), backlog)?;
        self.measure_variant("the proxy", PLAIN, proxy.address(), backlog)?;
        drop(proxy);
        self.measure_variant("2 % of failures", "failing", namesrv, backlog)
    }

    fn measure_variant(
        &mut self,
        name: &'static str,
        handler: &str,
        namesrv: SocketAddr,
        topic: Topic,
    ) -> Result<()> {
        self.progress(name);
        let rounds =
            (0..self.rounds).map(|_| self.measure_pair(handler, namesrv, topic)).collect::<Result<_>>()?;
        self.figures.variants.push((name, rounds));
        Ok(())
    }

    /// Measures our unordered member, and then Java's.
    fn measure_pair(&mut self, handler: &str, namesrv: SocketAddr, topic: Topic) -> Result<[Measurement; 2]> {
        let [ours, java] = [Kind::Group, Kind::Java].map(|kind| {
            let process = self.processes.iter_mut().find(|it| it.row == Row { kind, is_ordered: false });
            process.ok_or("no such row")?.drain(handler, namesrv, topic)
        });
        Ok([ours?, java?])
    }

    /// All rows receive the same messages at the same time, each in a group of its own.
    fn measure_steady(&mut self, queues: u32) -> Result<()> {
        let topic = Topic::new(Shape::Steady, queues);
        self.progress(&topic.to_string());
        let Self { processes, servers, figures, .. } = self;
        let mut sender = servers.send_steadily(topic)?;
        for process in processes.iter_mut() {
            process.join(PLAIN, servers.namesrv(), topic)?;
        }
        let mut laps = |time| -> Result<_> {
            thread::sleep(time);
            let laps =
                processes.iter_mut().map(|it| it.lap(0, Duration::ZERO)).collect::<Result<Vec<_>>>()?;
            Ok((laps, servers.take_requests()))
        };
        laps(SETTLE_TIME)?;
        let (measured, requests) = laps(STEADY_TIME)?;
        // These requests would disturb the times above.
        let groups = Vec::from_iter(processes.iter().map(RowProcess::group));
        let lags = servers.mean_lags(&groups, topic)?;
        for ((process, measured), lag) in processes.iter_mut().zip(measured).zip(lags) {
            let requests = *requests.get(&process.group()).ok_or("a consumer has made no request")?;
            figures
                .steady
                .insert((process.row, queues), Steady { measured, requests, trail: lag / f64::from(RATE) });
            process.leave()?;
        }
        sender.try_join_next().map_or(Ok(()), |failed| failed?)
    }

    fn progress(&self, step: &str) {
        eprintln!("  {:>4} s: {step}", self.began.elapsed().as_secs());
    }
}

/// The handler that only yields.
const PLAIN: &str = "plain";
/// Longer than the 35 s for which our consumers watch the stored offset of a new queue.
const SETTLE_TIME: Duration = Duration::from_secs(42);
/// A multiple of the 5 s at which Java commits, and about the time for which a broker holds a pull.
const STEADY_TIME: Duration = Duration::from_secs(20);
