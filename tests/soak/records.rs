//! The files that a run writes continuously, so that a finding can be traced afterwards.
//!
//! | in the folder | content |
//! |---|---|
//! | `journal` | the soak driver's output, with timestamps from the applications' clock |
//! | `records` | every line passed to the [`Ledger`] |
//! | `<broker>.log` | the warnings of a broker |
//! | `decisions` | the database of the transactions |
//! | `processes` | at the end: the output and the log of each process, and after a failure the stores |

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process,
    time::Instant,
};

use anyhow::{Context, Result};
use rocketmq_tests::{audit::Ledger, member::now};

use crate::{BROKERS, TOPICS};

pub(crate) struct Records {
    pub(crate) folder: PathBuf,
    journal: File,
    lines: File,
    started: Instant,
}

impl Records {
    /// Creates a folder in target/soak.
    pub(crate) fn create(seed: u64) -> Result<Self> {
        let target = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target");
        let folder = target.join(format!("soak/{seed}-{}", process::id()));
        fs::create_dir_all(folder.join(DECISIONS))?;
        let journal = File::create(folder.join("journal"))?;
        let lines = File::create(folder.join(RECORDS))?;
        Ok(Self { folder, journal, lines, started: Instant::now() })
    }

    /// Prints `text`, and adds it to the journal.
    pub(crate) fn note(&mut self, text: &str) {
        println!("{:4} s  {text}", self.started.elapsed().as_secs());
        if let Err(error) = writeln!(self.journal, "{} {text}", now()) {
            eprintln!("cannot write the journal: {error}");
        }
    }

    pub(crate) fn broker_log(&self, broker: &str) -> PathBuf {
        self.folder.join(format!("{broker}.log"))
    }

    /// Records the transaction checks that resulted in a commit. They are read from the brokers' logs,
    /// because a producer that remembers the outcome responds without calling its checker.
    pub(crate) fn add_answered_checks(&mut self, ledger: &mut Ledger) -> Result<()> {
        for broker in BROKERS {
            let log = fs::read(self.broker_log(broker))?;
            for line in String::from_utf8_lossy(&log).lines() {
                let field = |name| line.split([' ', ',']).find_map(|word| word.strip_prefix(name));
                // 8 means commit. The broker stores the half message again for each check, so the offset
                // distinguishes checks.
                if line.contains("commitOrRollback=8, fromTransactionCheck=true")
                    && let Some((id, offset)) = field("msgId=").zip(field("tranStateTableOffset="))
                {
                    self.add(ledger, &format!("answered {id} {broker} 0 {offset}"))?;
                }
            }
        }
        Ok(())
    }

    /// Saves `lines`, and passes them to `ledger`.
    pub(crate) fn add(&mut self, ledger: &mut Ledger, lines: &str) -> Result<()> {
        if !lines.is_empty() {
            writeln!(self.lines, "{}", lines.trim_end())?;
        }
        lines.lines().try_for_each(|line| record(ledger, line))
    }
}

/// Reads the ledger of an earlier run from its folder.
pub(crate) fn read(folder: &Path) -> Result<Ledger> {
    let path = folder.join(RECORDS);
    let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
    let mut ledger = Ledger::new(&TOPICS, &BROKERS);
    BufReader::new(file).lines().try_for_each(|line| record(&mut ledger, &line?))?;
    Ok(ledger)
}

fn record(ledger: &mut Ledger, line: &str) -> Result<()> {
    ledger.record(line).with_context(|| format!("cannot record {line:?}"))
}

pub(crate) const DECISIONS: &str = "decisions";
const RECORDS: &str = "records";
