//! Counts the instructions of the hot operations and compares them with the figures in the repository.
//! `tests/scripts/instructions` builds and starts this program.
//!
//! Each operation runs under callgrind twice, with different counts. The difference of the instructions,
//! divided by the difference of the counts, is the cost of one operation, because set-up and exit are the
//! same in both runs.
//!
//! Everything that changes the counts from run to run is fixed: time is paused, one thread does everything,
//! and the environment and the name of the program are always the same. Two things remain random: the seeds
//! of hash maps, which do not change the cost, and the order in which `select!` polls its branches, which
//! only affects the set-up.

mod callgrind;
mod figures;
mod operations;

use std::{env, error::Error, fs, path::Path, process::ExitCode};

use self::{
    callgrind::{Result, count_each, libc},
    figures::{Figure, Figures},
    operations::{OPERATIONS, Operation},
};

fn main() -> ExitCode {
    // Cargo adds this argument.
    let arguments = env::args().skip(1).filter(|argument| argument != "--bench").collect::<Vec<_>>();
    let arguments = arguments.iter().map(String::as_str).collect::<Vec<_>>();
    let done = match *arguments {
        [] => check(),
        ["run", name, count] => perform(name, count),
        _ => Err(usage()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Counts all operations, and compares them with the figures or updates the figures.
fn check() -> Result<()> {
    let counted = count_all()?;
    let path = Path::new(FIGURES);
    if env::var_os("UPDATE_FIGURES").is_some() {
        fs::write(path, counted.to_string())?;
        println!("written: {}", path.display());
        return Ok(());
    }
    let expected = fs::read_to_string(path)?.parse::<Figures>()?;
    if expected.machine != counted.machine {
        println!("not compared: the figures are of {}, this is {}", expected.machine, counted.machine);
        return Ok(());
    }
    if expected.libc != counted.libc {
        println!("the figures are of {}, this is {}: its part is not compared", expected.libc, counted.libc);
    }
    let differences = figures::compare(&expected, &counted);
    if differences.is_empty() {
        return Ok(());
    }
    let lines = differences.iter().map(|difference| format!("  {difference}\n")).collect::<String>();
    Err(format!(
        "instructions per operation:\n{lines}\
        Undo the change that raised a count, or update the figures:\n  \
        UPDATE_FIGURES=1 tests/scripts/instructions"
    )
    .into())
}

fn count_all() -> Result<Figures> {
    let mut figures = Figures { machine: env::consts::ARCH.into(), libc: libc(), operations: Vec::new() };
    println!("{:<24} {:>8} {:>10}", "operation", "program", "with libc");
    for operation in OPERATIONS {
        let figure = count(operation)?;
        println!("{:<24} {:>8} {:>10}", figure.operation, figure.program, figure.whole);
        figures.operations.push(figure);
    }
    Ok(figures)
}

/// The instructions of one operation.
fn count(operation: &Operation) -> Result<Figure> {
    let [few, many] = count_each(operation.name, operation.counts)?;
    let performed = operation.counts[1] - operation.counts[0];
    let each = |few: u64, many: u64| many.saturating_sub(few).saturating_add(performed / 2) / performed;
    Ok(Figure {
        operation: operation.name.into(),
        program: each(few.program, many.program),
        whole: each(few.whole, many.whole),
    })
}

fn perform(name: &str, count: &str) -> Result<()> {
    let operation = OPERATIONS.iter().find(|operation| operation.name == name);
    let operation = operation.ok_or_else(usage)?;
    (operation.perform)(count.parse()?);
    Ok(())
}

fn usage() -> Box<dyn Error> {
    let names = OPERATIONS.iter().map(|operation| format!("  {}\n", operation.name)).collect::<String>();
    format!("usage: instructions [run OPERATION COUNT], with one of the operations\n{names}").into()
}

const FIGURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/figures.txt");
