//! The figures in the repository, and the comparison with them.

use std::{fmt, str::FromStr};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Figures {
    /// The processor architecture.
    pub(crate) machine: String,
    /// The C library and its version.
    pub(crate) libc: String,
    pub(crate) operations: Vec<Figure>,
}

/// The instructions of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Figure {
    pub(crate) operation: String,
    /// In the program and everything that is linked into it.
    pub(crate) program: u64,
    /// In the program and the C library, which allocates and copies.
    pub(crate) whole: u64,
}

/// A difference between a count and its figure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Difference {
    #[error("{operation}: {part} rose from {expected} to {counted}")]
    Rose { operation: String, part: Part, expected: u64, counted: u64 },
    #[error("{operation}: has no figure yet")]
    Unknown { operation: String },
    #[error("{operation}: has a figure and is not counted any more")]
    Removed { operation: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Program,
    Whole,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Program => "the program",
            Self::Whole => "program and libc",
        })
    }
}

/// Returns the rises of more than [`TOLERANCE`]. For another C library, only the instructions of the program
/// are compared.
pub(crate) fn compare(expected: &Figures, counted: &Figures) -> Vec<Difference> {
    let mut differences = Vec::new();
    for Figure { operation, program, whole } in &counted.operations {
        let Some(figure) = expected.operations.iter().find(|figure| figure.operation == *operation) else {
            differences.push(Difference::Unknown { operation: operation.clone() });
            continue;
        };
        differences.extend(compare_part(operation, Part::Program, figure.program, *program));
        if expected.libc == counted.libc {
            differences.extend(compare_part(operation, Part::Whole, figure.whole, *whole));
        }
    }
    for Figure { operation, .. } in &expected.operations {
        if counted.operations.iter().all(|figure| figure.operation != *operation) {
            differences.push(Difference::Removed { operation: operation.clone() });
        }
    }
    differences
}

fn compare_part(operation: &str, part: Part, expected: u64, counted: u64) -> Option<Difference> {
    let operation = operation.to_owned();
    if counted * 100 > expected * (100 + TOLERANCE) {
        Some(Difference::Rose { operation, part, expected, counted })
    } else {
        None
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEAD}machine {}\nlibc {}\n", self.machine, self.libc)?;
        for Figure { operation, program, whole } in &self.operations {
            writeln!(f, "{operation:<24} {program:>8} {whole:>8}")?;
        }
        Ok(())
    }
}

impl FromStr for Figures {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut machine, mut libc, mut operations) = (None, None, Vec::new());
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(name) = line.strip_prefix("machine ") {
                machine = Some(name.to_owned());
            } else if let Some(name) = line.strip_prefix("libc ") {
                libc = Some(name.to_owned());
            } else {
                operations.push(Figure::read(line).ok_or_else(|| format!("not a figure: {line}"))?);
            }
        }
        match (machine, libc) {
            (Some(machine), Some(libc)) => Ok(Self { machine, libc, operations }),
            _ => Err("the figures do not say of which machine and libc they are".into()),
        }
    }
}

impl Figure {
    fn read(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let operation = words.next()?.to_owned();
        let mut number = || words.next()?.parse().ok();
        Some(Self { operation, program: number()?, whole: number()? })
    }
}

/// How far a count may exceed its figure, in per cent.
pub(crate) const TOLERANCE: u64 = 3;

const HEAD: &str = "\
# The instructions of each operation: in the program and everything linked into it, and in the program and the C library.
# Written by `UPDATE_FIGURES=1 tests/scripts/instructions`. `tests/scripts/instructions` fails if a count is more than 3 % higher.
# Record a gain, too: a figure that is too high lets the next rise pass.
#
# The counts depend on the compiler, which is pinned, on the bench profile, on Cargo.lock and on the architecture. The cost
# of allocating and copying depends on the version of the C library, so the second figure is compared only for the same
# version. The counts do not depend on the load or the speed of the machine, nor on the path of the sources.

";
