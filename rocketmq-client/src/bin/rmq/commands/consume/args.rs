//! The arguments of `rmq consume`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

use crate::{
    connect::args::ConnectArgs,
    input::{time::OffsetPoint, values},
    output::{BodyFormat, OutputFormat},
};

#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// The topic; may be repeated in group mode
    #[arg(short, long = "topic", value_name = "NAME", required = true)]
    pub(crate) topics: Vec<String>,

    /// The consumer group
    #[arg(short, long, value_name = "NAME")]
    pub(crate) group: String,

    /// Stops after this many messages
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,

    /// Stops when no message has arrived for this long (seconds, or a duration such as 2m) and every broker
    /// has confirmed that none is left. The confirmation can take up to 12 more seconds
    #[arg(long, value_name = "SECONDS", value_parser = values::seconds)]
    idle_timeout: Option<Duration>,

    /// Waits for the topic to be created, and for a name server to respond
    #[arg(long)]
    pub(crate) wait_for_topic: bool,

    /// How to receive messages
    ///
    /// pop: the group's consumers share the messages. Requires RocketMQ 5.0 or later, and does not work
    /// through the proxy.
    ///
    /// pull: each consumer receives all messages, and the group stores an offset per queue.
    ///
    /// group: the queues are divided among the members, as with Java's push consumer. All members must use
    /// the same topics and filter.
    ///
    /// If this option is omitted, rmq uses pop if the group has a running POP consumer or a POP retry topic,
    /// or if another option or a priority topic needs it, and otherwise pull. A run that pulls without
    /// --count fails at its idle timeout if a POP retry topic has appeared meanwhile.
    ///
    /// You must choose a mode if the group's members divide the queues, or another consumer of the topic does
    /// not use POP. Unless a POP consumer is running, that also holds if group consumers have ever used the
    /// group. It holds too if nothing points to POP and a consumer's kind is unknown: it has version 0.1.9 or
    /// older, or you lack GET on the group.
    #[arg(long = "mode", value_enum, value_name = "MODE")]
    pub(crate) requested_mode: Option<ModeArg>,

    /// The mode of this run: the requested one, or else the one that suits the group.
    #[arg(skip = ModeArg::Pull)]
    pub(crate) mode: ModeArg,

    /// In group mode, locks the queues and prints each queue's messages in order, like Java's orderly
    /// listener
    #[arg(long)]
    pub(crate) ordered: bool,

    /// In group mode, receives all messages instead of a share, and stores the offsets in this file. Each
    /// member needs its own file
    #[arg(long, value_name = "FILE")]
    pub(crate) broadcast: Option<PathBuf>,

    /// Where to start in queues where the group has no committed offset: `earliest`, `latest`, or a time (not
    /// in pop mode) [default: earliest, or latest with --broadcast]
    ///
    /// A time selects the first message stored at or after it. Examples: 2026-05-01T12:00:00+08:00,
    /// "2026-05-01 12:00" or 20260501120000 (both local time), -1h, or Unix time in seconds or milliseconds.
    #[arg(long, value_name = "TIME")]
    pub(crate) from: Option<OffsetPoint>,

    /// Receives only messages with one of these tags, such as "fruit || vegetable"
    #[arg(long, value_name = "TAGS")]
    pub(crate) filter: Option<String>,

    /// Receives only messages whose properties match this SQL92 expression, such as "colour = 'red' AND
    /// weight > 5.0". In group and pull mode, the brokers must have enablePropertyFilter=true. If they do
    /// not and --mode is omitted, rmq uses pop
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "filter")]
    pub(crate) sql: Option<String>,

    /// Runs even beside members of the group that have another filter, or that pull while others use POP. The
    /// group can then lose messages, and its members may wait until the command ends
    #[arg(long)]
    pub(crate) ignore_other_members: bool,

    /// Maximum size of a compressed body after decompression. A larger message is reported on standard error
    /// as unreadable, and counts as failed. In pull and group mode the exit code is then 1
    #[arg(long, value_name = "BYTES", default_value_t = 32 << 20, value_parser = values::bytes)]
    pub(crate) max_body_bytes: usize,

    /// When to acknowledge messages: each as soon as it is printed, in batches of 32, or never
    ///
    /// Unacknowledged messages are redelivered, and move to the dead-letter queue %DLQ%GROUP after 16
    /// deliveries. In pull and group mode, offsets are committed every second and on exit. `none` leaves the
    /// group's offsets unchanged in pull mode, and is not allowed in group mode.
    #[arg(long, value_enum, default_value_t = AckArg::Each)]
    pub(crate) ack: AckArg,

    /// Prints a JSON object for each completed ack, after the message itself. Its fields are msg_id, attempt,
    /// acked (whether the broker confirmed the ack) and, on failure, certainty (whether the ack may still
    /// have taken effect). Requires --output json and pop mode
    #[arg(long)]
    pub(crate) report_acks: bool,

    /// Body encoding. In text output, base64 keeps a multi-line body on one line. JSON output puts base64 in
    /// the body_base64 field, and always uses it for a body that is not UTF-8
    #[arg(long, value_enum, default_value_t = BodyFormat::Text)]
    pub(crate) body: BodyFormat,

    /// Output format: text prints each body followed by a line feed; json prints one object per line, with
    /// the message's properties, queue, offset, attempt and timestamps. Control characters are escaped on a
    /// terminal
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,

    #[command(flatten, next_help_heading = "Connection")]
    pub(crate) connect: ConnectArgs,
}

impl ConsumeArgs {
    /// Describes the first conflict between the arguments, if there is one.
    pub(crate) fn conflict(&self) -> Option<&'static str> {
        let is_group = self.mode == ModeArg::Group;
        let conflicts = [
            (self.report_acks && self.output == OutputFormat::Text, "--report-acks needs --output json"),
            (
                self.report_acks && self.mode != ModeArg::Pop,
                "--report-acks needs --mode pop: the other modes commit offsets",
            ),
            (!is_group && self.topics.len() > 1, "more than one --topic needs --mode group"),
            (!is_group && self.ordered, "--ordered needs --mode group"),
            (!is_group && self.broadcast.is_some(), "--broadcast needs --mode group"),
            (
                is_group && self.ack == AckArg::None,
                "--ack none needs --mode pop or pull: a member that does not ack blocks its queues",
            ),
        ];
        conflicts.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// The maximum time without a message.
    pub(crate) fn idle_timeout(&self) -> Option<Duration> {
        self.idle_timeout
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ModeArg {
    Pop,
    Pull,
    Group,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AckArg {
    Each,
    Batch,
    None,
}
