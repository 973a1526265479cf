//! The arguments of `rmq doctor`.

use std::time::Duration;

use clap::Args;

use super::{
    client::{ConnectArgs, OutputFormat},
    values::{millis, seconds},
};

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Checks the route, the permissions and the brokers of this topic [default: all brokers]
    #[arg(short, long)]
    pub(crate) topic: Option<String>,

    /// Checks the members, owners and offsets of this consumer group, and the right to read instead of that to send
    #[arg(short, long)]
    pub(crate) group: Option<String>,

    /// Makes it a finding if a broker does not serve POP
    #[arg(long)]
    pub(crate) pop: bool,

    /// How long a message must have waited before its queue can count as stuck; a bare number is seconds
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = seconds, requires = "group")]
    pub(crate) stuck_after: Duration,

    /// Pause before a second look at a group that seems to have a problem; it should be longer than the members take
    /// to commit and to rebalance. A bare number is seconds
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = seconds, requires = "group")]
    pub(crate) watch: Duration,

    /// Timeout of each step; a bare number is milliseconds
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = millis)]
    pub(crate) timeout: Duration,

    /// Format of the output
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,

    #[command(flatten, next_help_heading = "Connection")]
    pub(crate) connect: ConnectArgs,
}
