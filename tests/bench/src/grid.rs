//! Each consumer in each workload, beside Java's listener of the same order. `grid/method.md` describes the
//! measurements.

pub(crate) mod consumer;
mod figures;
mod picture;
mod row;
mod selection;
mod serve;
mod servers;
mod variant;
mod wide;

use std::{
    net::SocketAddr,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use self::{
    figures::{Figures, Steady},
    row::{Kind, PLAIN, Row, RowProcess},
    servers::{GridServers, RATE, ROUND_TRIP, Shape, Topic},
    variant::Variant,
};
pub(crate) use self::{selection::Selection, serve::serve};
use crate::{Measurement, Result, jvm, thresholds::Check};

/// Over both brokers.
const QUEUES: [u32; 3] = [4, 64, 256];

/// Measures the chosen cells, and draws them to `picture`. Returns the page and the checks of its thresholds.
pub(crate) fn measure(
    selection: &Selection,
    max_rounds: usize,
    warm_up_limit: Duration,
    picture: &Path,
) -> Result<(String, Vec<Check>)> {
    if selection.is_empty() {
        return Ok((String::new(), Figures::default().checks(selection)));
    }
    let rows = Row::all().filter(|row| selection.has_row(*row));
    let mut grid = Grid {
        began: Instant::now(),
        servers: GridServers::start(|topic| selection.reads(topic))?,
        processes: rows.map(RowProcess::start).collect::<Result<_>>()?,
        rounds: max_rounds.min(3),
        figures: Figures::default(),
    };
    grid.warm_up(Kind::Java, warm_up_limit)?;
    grid.measure_rates(selection, |kind| kind != Kind::Pop)?;
    if selection.has_wide {
        grid.measure_wide(selection)?;
    }
    for &variant in &selection.variants {
        grid.measure_variant(variant)?;
    }
    for queues in QUEUES {
        if selection.has_column(Topic::new(Shape::Steady, queues)) {
            grid.measure_steady(queues)?;
        }
    }
    // POP is the last, because its acks leave work at the brokers.
    grid.warm_up(Kind::Pop, warm_up_limit)?;
    grid.measure_rates(selection, |kind| kind == Kind::Pop)?;
    grid.progress("done");
    picture::draw(&grid.figures, picture)?;
    Ok((grid.figures.text(), grid.figures.checks(selection)))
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
        let namesrv = self.servers.namesrv();
        for process in self.processes.iter_mut().filter(|process| process.row.kind == kind) {
            let mut run = || process.drain(PLAIN, namesrv, Topic::WARM_UP);
            if kind == Kind::Java {
                jvm::warm_up("java", limit, 1, run)?;
            } else {
                run()?;
            }
        }
        Ok(())
    }

    fn measure_rates(&mut self, selection: &Selection, is_chosen: impl Fn(Kind) -> bool) -> Result<()> {
        for topic in Topic::with_rates().filter(|topic| selection.has_column(*topic)) {
            self.progress(&topic.to_string());
            for _ in 0..self.rounds_of(topic) {
                for process in self.processes.iter_mut().filter(|process| is_chosen(process.row.kind)) {
                    let measured = process.drain(PLAIN, self.servers.namesrv(), topic)?;
                    self.figures.rates.entry((process.row, topic)).or_default().push(measured);
                }
            }
        }
        Ok(())
    }

    fn measure_wide(&mut self, selection: &Selection) -> Result<()> {
        let namesrv = self.servers.namesrv();
        for round_trip in wide::ROUND_TRIPS {
            self.progress(&format!("{} at {round_trip:?}", wide::TOPIC));
            self.servers.set_round_trip(round_trip);
            for _ in 0..self.rounds {
                for consumer in wide::Consumer::ALL.into_iter().filter(|it| selection.has_row(it.row)) {
                    let measured =
                        self.process(consumer.row)?.drain(consumer.handler, namesrv, wide::TOPIC)?;
                    self.figures.wide.0.entry((round_trip, consumer)).or_default().push(measured);
                }
            }
        }
        self.servers.set_round_trip(ROUND_TRIP);
        Ok(())
    }

    fn measure_variant(&mut self, variant: Variant) -> Result<()> {
        self.progress(variant.title());
        let namesrv = self.servers.namesrv();
        match variant {
            Variant::Batches | Variant::Compressed | Variant::Failures => {
                self.measure_pairs(variant, namesrv)
            }
            Variant::OrderedBatches | Variant::SlowBatches => {
                // Java may have compiled its orderly listener only for single messages so far.
                let handler = Variant::OrderedBatches.handler();
                self.process(variant.row().of_java())?.drain(handler, namesrv, Topic::WARM_UP)?;
                self.measure_pairs(variant, namesrv)?;
                if variant == Variant::OrderedBatches {
                    self.compare_with_single_messages(variant)?;
                }
                Ok(())
            }
            Variant::SlowBroker => {
                self.servers.set_slow_broker(true);
                self.measure_pairs(variant, namesrv)?;
                self.servers.set_slow_broker(false);
                Ok(())
            }
            Variant::Proxy => {
                let proxy = self.servers.start_proxy()?;
                // The proxy is a new JVM.
                self.measure_pair(variant, proxy.address())?;
                self.measure_pairs(variant, proxy.address())
            }
        }
    }

    fn measure_pairs(&mut self, variant: Variant, namesrv: SocketAddr) -> Result<()> {
        for _ in 0..self.rounds_of(variant.topic()) {
            let pair = self.measure_pair(variant, namesrv)?;
            self.figures.variants.entry(variant).or_default().push(pair);
        }
        Ok(())
    }

    /// Measures our consumer with the variant's batches and with single messages in turn.
    fn compare_with_single_messages(&mut self, variant: Variant) -> Result<()> {
        let namesrv = self.servers.namesrv();
        for _ in 0..self.rounds {
            let process = self.process(variant.row())?;
            let batches = process.drain(variant.handler(), namesrv, variant.topic())?;
            let singles = process.drain(PLAIN, namesrv, variant.topic())?;
            self.figures.batches_and_singles.push([batches, singles]);
        }
        Ok(())
    }

    /// Measures our member, and then Java's.
    fn measure_pair(&mut self, variant: Variant, namesrv: SocketAddr) -> Result<[Measurement; 2]> {
        let mut drain = |row| {
            self.process(row)?.drain_after(variant.lead_time(), variant.handler(), namesrv, variant.topic())
        };
        Ok([drain(variant.row())?, drain(variant.row().of_java())?])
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

    fn rounds_of(&self, topic: Topic) -> usize {
        // A round that reads a whole backlog takes up to a minute.
        if topic.is_read_whole() { self.rounds.min(2) } else { self.rounds }
    }

    fn process(&mut self, row: Row) -> Result<&mut RowProcess> {
        Ok(self.processes.iter_mut().find(|process| process.row == row).ok_or("no such row")?)
    }

    fn progress(&self, step: &str) {
        eprintln!("  {:>4} s: {step}", self.began.elapsed().as_secs());
    }
}

/// Longer than the 35 s for which our consumers watch the stored offset of a new queue.
const SETTLE_TIME: Duration = Duration::from_secs(42);
/// A multiple of the 5 s at which Java commits, and about the time for which a broker holds a pull.
const STEADY_TIME: Duration = Duration::from_secs(20);
