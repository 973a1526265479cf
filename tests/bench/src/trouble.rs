//! Our producer and Java's at a cluster in trouble. `trouble/method.md` describes the measurements.
//!
//! For each of the [`loads`], this file tells the [`sender`] processes when to send, while [`servers`] causes
//! the trouble, mostly through the [`filters`] of its relays. The fate of every message goes into a
//! [`record`], from which [`targets`], [`page`] and [`picture`] take their figures.

mod filters;
mod loads;
mod page;
mod picture;
pub(crate) mod producer;
mod record;
mod sender;
mod servers;
mod targets;

use std::{
    path::Path,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use rocketmq_tests::apache::Dumped;

use self::{
    loads::{LEAD, LOADS, TroubleLoad, WARM_UP},
    record::{LoadRecord, SendRecord, SenderRecord},
    sender::{SENDERS, SenderProcess},
    servers::{Stage, start_cluster},
};
use crate::{Result, messages, thresholds::Check};

/// The names by which `--parts` chooses loads.
pub(crate) fn load_names() -> impl Iterator<Item = &'static str> {
    LOADS.iter().map(|load| load.name)
}

/// Measures the chosen loads, and draws the burst to `picture`. Returns the text of the page and the checks
/// of its thresholds.
pub(crate) fn measure(is_chosen: impl Fn(&str) -> bool, picture: &Path) -> Result<(String, Vec<Check>)> {
    let (chosen, left_out): (Vec<_>, Vec<_>) = LOADS.into_iter().partition(|load| is_chosen(load.name));
    let records = if chosen.is_empty() { Vec::new() } else { run_all(&chosen)? };
    if let Some(burst) = records.iter().find(|record| record.load.is_drawn()) {
        picture::draw(burst, picture)?;
    }
    let thresholds = records.iter().flat_map(targets::of);
    Ok((page::text(&records), thresholds.chain(left_out.iter().map(targets::left_out)).collect()))
}

fn run_all(loads: &[TroubleLoad]) -> Result<Vec<LoadRecord>> {
    let began = Instant::now();
    let mut cluster = start_cluster()?;
    let mut senders = SenderProcess::start_all()?;
    let mut run_next = |load: &TroubleLoad| {
        eprintln!("  {:>4} s: {}", began.elapsed().as_secs(), load.name);
        run(Stage::open(&mut cluster, *load)?, &mut senders)
    };
    run_next(&WARM_UP)?;
    loads.iter().map(run_next).collect()
}

/// Runs one load, with a new producer in each process.
fn run(mut stage: Stage<'_>, senders: &mut [SenderProcess]) -> Result<LoadRecord> {
    let load = stage.load;
    for (place, sender) in senders.iter_mut().enumerate() {
        sender.start_producer(stage.namesrv(place), &load)?;
    }
    let start_us = messages::now_us()?;
    let (due_times, trouble_end) = send_through_trouble(&mut stage, senders)?;
    let ends = senders.iter_mut().map(SenderProcess::finish).collect::<Result<Vec<_>>>()?;
    let stored = stage.read_back()?;
    let mut records = Vec::new();
    for (place, ends) in ends.into_iter().enumerate() {
        if ends.len() != due_times.len() {
            return Err(format!("{} has not reported every send", SENDERS[place]).into());
        }
        let mut sends = Vec::new();
        for (number, (outcome, end_us)) in ends.into_iter().enumerate() {
            sends.push(SendRecord {
                due: due_times[number],
                ended: Duration::from_micros((end_us - start_us).try_into()?),
                outcome,
                requests: stage.requests(place, number),
                stored_at: Vec::new(),
            });
        }
        note_copies(&mut sends, SENDERS[place], &stored)?;
        records.push(SenderRecord { sends, trouble: LEAD..trouble_end });
    }
    Ok(LoadRecord { load, senders: records })
}

/// Returns when each send was due, and when the trouble ended.
fn send_through_trouble(
    stage: &mut Stage<'_>,
    senders: &mut [SenderProcess],
) -> Result<(Vec<Duration>, Duration)> {
    let load = stage.load;
    let start = Instant::now();
    // How long a broker takes to restart is only known afterwards.
    let trouble_end = OnceLock::new();
    thread::scope(|scope| {
        let pacer = scope.spawn(|| -> Result<_> {
            let mut due_times = Vec::new();
            let mut due = Duration::ZERO;
            while trouble_end.get().is_none_or(|&end| due < end + load.after_trouble) {
                thread::sleep(due.saturating_sub(start.elapsed()));
                senders.iter_mut().try_for_each(SenderProcess::begin_send)?;
                due_times.push(due);
                due += load.interval_at(due);
            }
            Ok(due_times)
        });
        thread::sleep(LEAD);
        let caused = stage.cause_trouble();
        // The pacer needs an end after a failure, too.
        let end = *trouble_end.get_or_init(|| start.elapsed());
        caused?;
        Ok((pacer.join().map_err(|_| "the pacer has panicked")??, end))
    })
}

fn note_copies(sends: &mut [SendRecord], sender: &str, stored: &[Dumped]) -> Result<()> {
    for copy in stored.iter().filter(|copy| copy.tags.as_deref() == Some(sender)) {
        let send = sends.get_mut(copy.flag as usize).ok_or("a broker has a message that was never sent")?;
        send.stored_at.push(copy.broker.clone());
    }
    Ok(())
}
