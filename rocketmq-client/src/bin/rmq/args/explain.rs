//! The arguments of `rmq explain`.

use std::path::PathBuf;

use clap::Args;

use super::client::OutputFormat;

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Log files, plain or gzip; a code such as RMQ-T01; or a line in quotes [default: -, standard input]
    #[arg(value_name = "FILE|CODE")]
    pub(crate) inputs: Vec<PathBuf>,

    /// Also writes a self-contained page to FILE, whose name ends with .html. A FILE with another name is read as the
    /// log, and the page goes to standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,

    /// Format of the output: text explains the 20 largest groups, json has one object per group and line, then a summary
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}
