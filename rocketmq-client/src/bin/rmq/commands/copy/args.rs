//! The arguments of `rmq copy`.

use std::time::Duration;

use clap::{ArgGroup, Args};
use rocketmq_client::QueueSelector;

use crate::{
    connect::{args::ClientArgs, target::TargetArgs},
    input::{time::OffsetPoint, values},
    output::OutputFormat,
};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").multiple(true).required(true))]
pub(crate) struct CopyArgs {
    /// The topic to copy
    #[arg(short, long, value_name = "NAME")]
    pub(super) topic: String,

    /// The consumer group that records the progress at the source. It must have no running members
    #[arg(short, long, value_name = "NAME")]
    pub(super) group: String,

    /// The topic to copy to, which must exist [default: the same name]
    #[arg(long, value_name = "NAME", group = "target")]
    pub(super) to_topic: Option<String>,

    #[command(flatten)]
    pub(super) target: TargetArgs,

    /// Where to start if the group has not consumed the topic before: `earliest`, `latest`, or a time such as
    /// -1h or 2026-05-01T12:00:00+08:00
    #[arg(long, value_name = "TIME", default_value = "earliest")]
    pub(super) from: OffsetPoint,

    /// Also copies new messages, until Ctrl-C. By default, the copy ends where the queues ended at its start
    #[arg(long)]
    pub(super) follow: bool,

    /// How a sharding key is mapped to a queue of the target, to match the topic's producers: java-string,
    /// java-integer, java-long, go, go-sorted or jump-hash
    #[arg(long, value_name = "NAME", default_value = "java-string")]
    pub(super) queue_selector: QueueSelector,

    /// Gives up when a broker of either side has failed for this long (seconds, or a duration such as 1h)
    #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = values::seconds)]
    pub(super) max_outage: Duration,

    /// Format of the summary: text, or one JSON object
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(super) output: OutputFormat,

    #[command(flatten)]
    pub(super) client: ClientArgs,
}
