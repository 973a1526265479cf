//! The files of a run that let a finding be traced afterwards. They are written as the run goes.
//!
//! | in the folder | content |
//! |---|---|
//! | `journal` | what the soak prints, with the clock of the applications |
//! | `records` | each line that the [`Ledger`] has got |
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

    /// Adds the checks that were answered with a commit. Only the brokers' logs have those that a producer answers from its memory.
    pub(crate) fn add_answered_checks(&mut self, ledger: &mut Ledger) -> Result<()> {
        for broker in BROKERS {
            let log = fs::read(self.broker_log(broker))?;
            for line in String::from_utf8_lossy(&log).lines() {
                let field = |name| line.split([' ', ',']).find_map(|word| word.strip_prefix(name));
                // 8 stands for a commit. The broker stores the message anew for each check, so the offset tells checks apart.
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
