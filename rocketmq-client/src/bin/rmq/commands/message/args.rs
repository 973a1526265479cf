//! The arguments of `rmq message` and `rmq dlq`.

use std::num::NonZeroU64;

use clap::{ArgGroup, Args, Subcommand, ValueEnum, value_parser};

use crate::{
    connect::args::ClientArgs,
    input::time::OffsetPoint,
    output::{BodyFormat, OutputFormat, plan::ConfirmArgs},
};

#[derive(Debug, Subcommand)]
pub(crate) enum MessageCommand {
    /// Prints the stored messages with an id or a key, or the one at an offset
    ///
    /// A message that is found is stored, which settles a send whose outcome was Unknown. One that is not found may be stored all the
    /// same; the error says why.
    ///
    /// Exit code: 0 found, 1 not found or not readable, 2 invalid arguments. If a broker fails while another has the message, an id ends
    /// with 0 and a warning, and a key with 1.
    Get(GetMessageArgs),
    /// Prints the messages of a topic, without joining a group or committing an offset
    ///
    /// Reads one queue after the other, up to where each ended at the start, unless --follow is given. --timeout applies to each request. Access control must
    /// allow the group TOOLS_CONSUMER, which every broker has.
    ///
    /// Exit code: 0 all read, 1 some queues or messages could not be read, 2 invalid arguments.
    Read(ReadMessagesArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("by").required(true))]
pub(crate) struct GetMessageArgs {
    /// The topic
    #[arg(short, long, value_name = "NAME")]
    pub(crate) topic: String,

    /// The id from the producer, or the offset id from the broker
    #[arg(long, group = "by", value_parser = word)]
    pub(crate) id: Option<String>,

    /// A key. Each broker returns its latest 64 messages with it, or about 12 MiB of them
    #[arg(long, group = "by", value_parser = word)]
    pub(crate) key: Option<String>,

    /// The offset in --queue at --broker
    #[arg(long, value_name = "N", group = "by", requires_all = ["broker", "queue"], value_parser = value_parser!(i64).range(0..))]
    pub(crate) offset: Option<i64>,

    /// The broker of --offset, or of an offset id with an address that it does not announce
    #[arg(long, value_name = "NAME", conflicts_with = "key")]
    pub(crate) broker: Option<String>,

    /// The queue of --offset
    #[arg(long, value_name = "N", conflicts_with_all = ["id", "key"])]
    pub(crate) queue: Option<u32>,

    #[command(flatten)]
    pub(crate) format: MessageFormatArgs,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReadMessagesArgs {
    /// The topic
    #[arg(short, long, value_name = "NAME")]
    pub(crate) topic: String,

    #[command(flatten)]
    pub(crate) period: PeriodArgs,

    /// Begins at this offset of each queue
    #[arg(long, value_name = "N", conflicts_with = "from", value_parser = value_parser!(i64).range(0..))]
    pub(crate) offset: Option<i64>,

    /// Begins this many messages before the end of each queue
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "until", "offset"])]
    pub(crate) last: Option<u32>,

    /// Goes on with new messages, for which it asks once a second, until Ctrl-C. Without --from, --offset or --last it begins at the end
    #[arg(long, conflicts_with = "until")]
    pub(crate) follow: bool,

    /// Only the queues of this broker
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,

    /// Only the queues with this number
    #[arg(long, value_name = "N")]
    pub(crate) queue: Option<u32>,

    /// Only the messages with this id from the producer. It needs no index
    #[arg(long, value_parser = word)]
    pub(crate) id: Option<String>,

    /// Only the messages with this key. It needs no index
    #[arg(long, value_parser = word)]
    pub(crate) key: Option<String>,

    /// Only the messages with this tag
    #[arg(long)]
    pub(crate) tag: Option<String>,

    /// Ends after this many messages
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<NonZeroU64>,

    #[command(flatten)]
    pub(crate) format: MessageFormatArgs,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// Prints the dead letters of a consumer group, the oldest first
    ///
    /// Exit code: 0 printed, or there are none, 1 some could not be read, or an --id was not found, 2 invalid arguments.
    List(DeadLetterArgs),
    /// Delivers dead letters to their group again, and to no other group
    ///
    /// They arrive after about a second. The count of attempts goes on, so a message that has used them up gets one more. Brokers keep
    /// the dead letters, so a second run delivers them again; --from and --id select new ones. Nothing is resent unless all that are
    /// selected can be read. --timeout applies to each request.
    ///
    /// Exit code: 0 all resent, 1 some not resent, or no --yes, 2 invalid arguments.
    Resend(ResendArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DeadLetterArgs {
    /// The consumer group
    #[arg(short, long, value_name = "NAME")]
    pub(crate) group: String,

    #[command(flatten)]
    pub(crate) period: PeriodArgs,

    /// Only the messages with these ids, separated by commas
    #[arg(long = "id", value_name = "IDS", value_delimiter = ',', value_parser = word)]
    pub(crate) ids: Vec<String>,

    /// Only the dead letters at this broker
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,

    /// The most dead letters of one broker. Their bodies may have 64 MiB
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(crate) limit: u32,

    #[command(flatten)]
    pub(crate) format: MessageFormatArgs,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ResendArgs {
    /// How the group receives messages, which brokers cannot tell. No mode reaches pull consumers, broadcasting members or ordered POP
    /// consumers
    #[arg(long, value_enum)]
    pub(crate) mode: ResendModeArg,

    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,

    #[command(flatten)]
    pub(crate) letters: DeadLetterArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ResendModeArg {
    /// GroupConsumer and Java's push consumer
    Group,
    /// PopConsumer. Brokers create a group GROUP_TOPIC for it; if they create no groups, create it first
    Pop,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct PeriodArgs {
    /// Only messages stored at this time or later, such as -1h or '2026-12-01 10:00:00'
    #[arg(long, value_name = "TIME", default_value = "earliest")]
    pub(crate) from: OffsetPoint,

    /// Only messages stored before this time
    #[arg(long, value_name = "TIME", default_value = "latest")]
    pub(crate) until: OffsetPoint,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct MessageFormatArgs {
    /// Format of bodies. In JSON output, a body that is not UTF-8 is always base64, under the name body_base64
    #[arg(long, value_enum, default_value_t = BodyFormat::Text)]
    pub(crate) body: BodyFormat,

    /// Format of the output: text escapes control characters, json has one object per message and line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}

/// An id or a key, which may be pasted with white space around it.
fn word(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        // Only spaces separate keys, so other white space can be part of one.
        word if !word.is_empty() && !word.contains(' ') => Ok(word.to_owned()),
        _ => Err("expected one word"),
    }
}
