//! The arguments of `rmq copy`.

use std::{collections::BTreeSet, time::Duration};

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
    /// The topic to copy; may be repeated
    #[arg(short, long, value_name = "NAME", required = true)]
    topic: Vec<String>,

    /// The consumer group that records the progress at the source. It must have no running members
    ///
    /// The copy ends within 5 seconds if a member joins, since that member would miss what is copied. If the
    /// group still lists an earlier copy, which may be dead, it first waits for up to 150 seconds. It cannot
    /// see members behind a proxy that it does not use itself.
    #[arg(short, long, value_name = "NAME")]
    pub(super) group: String,

    /// The topic to copy a single --topic to [default: the same name]
    #[arg(long, value_name = "NAME", group = "target")]
    pub(super) to_topic: Option<String>,

    #[command(flatten)]
    pub(super) target: TargetArgs,

    /// The source's brokers, separated by commas. The run waits until all are up, for --max-outage. Without
    /// this, it misses the messages of a broker that is down at its start
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(super) brokers: Vec<String>,

    /// The target's brokers, as for --brokers. Without this, a broker that is down moves keys to other queues
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(super) to_brokers: Vec<String>,

    /// Creates what is missing, and changes nothing that exists: the topics at --to-brokers [default: all]
    /// with the source's total of queues, the --groups there with the source's settings, and --group at the
    /// source
    #[arg(long)]
    pub(super) create: bool,

    /// Lets these stopped consumer groups continue at the target where they stood, once the copy has reached
    /// its end. Separated by commas
    ///
    /// In each queue of the topics that a group reads, its offset is set to the first message that is not
    /// provably a copy of one that it has consumed. Its offsets at the source stay as they are. So does an
    /// offset that the target already has; if that differs, the exit code is 1.
    ///
    /// No offset is set if a group has members at either side, has no offsets in the topics, has retries that
    /// wait, or has a shorter backlog at the target than at the source. That check compares only counts, so
    /// repeats and other messages can hide a gap. Both sides must let the group TOOLS_CONSUMER read the
    /// topics.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[arg(requires_all = ["brokers", "to_brokers"], conflicts_with = "follow")]
    pub(super) groups: Vec<String>,

    /// Moves the --groups even if their retries still wait. Those messages stay behind at the source
    #[arg(long, requires = "groups")]
    pub(super) abandon_retries: bool,

    /// Moves the --groups even if the target lacks messages that they have not consumed. A compacted topic
    /// needs this, since its offsets count messages that no longer exist
    #[arg(long, requires = "groups")]
    pub(super) abandon_missing: bool,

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

impl CopyArgs {
    /// The topics to copy, each once. There is at least one.
    pub(super) fn topics(&self) -> Vec<String> {
        BTreeSet::from_iter(&self.topic).into_iter().cloned().collect()
    }
}
