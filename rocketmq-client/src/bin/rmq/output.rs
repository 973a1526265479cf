//! What users read: results on standard output, and remarks and the log on standard error.

pub(crate) mod json;
pub(crate) mod log;
pub(crate) mod message;
pub(crate) mod outcomes;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod stderr;
pub(crate) mod stdout;
pub(crate) mod table;

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    Text,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BodyFormat {
    Text,
    Base64,
}
