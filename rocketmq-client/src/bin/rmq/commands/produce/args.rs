//! The arguments of `rmq produce`.

use std::{ffi::OsStr, str::FromStr, time::Duration};

use clap::{Arg, Args, Command, ValueEnum, builder::TypedValueParser, parser::ValueSource};
use rocketmq_client::QueueSelector;

use crate::{
    connect::args::ConnectArgs,
    input::{bodies::ContentArgs, values},
    output::OutputFormat,
};

#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    /// Starts a broker in this process and sends to it
    #[arg(long, conflicts_with_all = ["NameServerArgs", "TlsArgs", "NetworkArgs"])]
    pub(crate) embedded: bool,

    /// The topic; `demo` by default with --embedded
    #[arg(short, long, value_name = "NAME", required_unless_present = "embedded")]
    pub(crate) topic: Option<String>,

    /// Number of messages [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "file")]
    pub(crate) count: Option<u64>,

    #[command(flatten)]
    pub(crate) content: ContentArgs,

    /// Decodes each line of the file from base64, as written by `rmq consume --body base64`. Stops at the
    /// first invalid line
    #[arg(long, requires = "file")]
    pub(crate) base64: bool,

    /// Sends every byte of the file except line feeds, including carriage returns and a byte order mark. An
    /// empty line then counts as a failed message
    #[arg(long, requires = "file", conflicts_with_all = ["base64", "body", "size", "count"])]
    pub(crate) raw: bool,

    /// Format of the file's lines: plain bodies, or JSON objects as printed by `rmq consume --output json`
    /// [default: text]
    ///
    /// A message read from JSON gets a new id, but keeps its body, tag, keys, sharding key, flag and
    /// application properties unless options override them. The lines of each sharding key keep their order,
    /// and so do lines without a key that have the same `broker` and `queue_id`.
    ///
    /// The fields are `body` or `body_base64`, `flag`, `properties`, `tag`, `keys`, `sharding_key`,
    /// `priority`, `delay` and `delay_level`. Their names are case-insensitive. An invalid line stops the
    /// run. An unknown field or a system property makes a line invalid, unless it has a `msg_id`, as the
    /// lines that rmq prints do.
    #[arg(long, value_enum, value_name = "FORMAT", requires = "file")]
    #[arg(conflicts_with_all = ["base64", "raw", "body", "size", "count"])]
    pub(crate) input: Option<OutputFormat>,

    /// With --input json, keeps the messages of each source queue together, even those with sharding keys.
    /// They go to the same broker and queue id as the original, if the topic has that queue
    #[arg(long, requires = "input", conflicts_with_all = ["queue", "sharding_key", "priority", "auto_batch", "oneway"])]
    pub(crate) keep_queue: bool,

    /// Lookup key to set on every message; may be repeated
    #[arg(long = "key", value_name = "KEY")]
    pub(crate) keys: Vec<String>,

    /// Tag to set on every message, for consumers to filter by
    #[arg(long, value_name = "TAG")]
    pub(crate) tag: Option<String>,

    /// Application property to set on every message; may be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    pub(crate) properties: Vec<(String, String)>,

    /// Sends all messages in order to the queue for this key. Messages that are ready together are batched
    #[arg(long, value_name = "KEY", conflicts_with = "queue")]
    pub(crate) sharding_key: Option<String>,

    /// How a sharding key is mapped to a queue, to match other clients: java-string, java-integer, java-long,
    /// go, go-sorted or jump-hash
    #[arg(long, value_name = "NAME", default_value = "java-string", conflicts_with = "queue")]
    pub(crate) queue_selector: QueueSelector,

    /// Sends all messages in order to this queue, for example broker-a:3
    #[arg(long, value_name = "BROKER:ID", conflicts_with_all = ["auto_batch", "oneway"])]
    pub(crate) queue: Option<QueueArg>,

    /// Delays delivery by this long (seconds, or a duration such as 2h). Requires RocketMQ 5. With --output
    /// json, each result includes a recall_handle for `rmq recall`
    #[arg(long, value_name = "SECONDS", value_parser = values::seconds_or_zero)]
    pub(crate) delay: Option<Duration>,

    /// Delays delivery by one of the broker's levels, from 1 to 255. By default there are 18, from one second
    /// to two hours. A broker treats any level above its highest as the highest
    #[arg(long, value_name = "LEVEL", value_parser = clap::value_parser!(u8).range(1..), conflicts_with = "delay")]
    pub(crate) delay_level: Option<u8>,

    /// Sends --delay as the __STARTDELIVERTIME property, for hosted RocketMQ 4 services. Apache brokers
    /// ignore it and deliver immediately
    #[arg(long)]
    pub(crate) start_deliver_time: bool,

    /// Message priority, from 0 (lowest) to the number of queues minus one. Requires a topic whose message
    /// type is priority
    #[arg(long, value_name = "N", conflicts_with_all = ["sharding_key", "queue", "delay", "delay_level", "transaction"])]
    pub(crate) priority: Option<u16>,

    /// Compresses bodies of 4 KiB or more, if that makes them smaller [default: only the lines of a backup
    /// that a broker would not take otherwise, with zlib]
    ///
    /// Go and Python consumers read only zlib: with lz4 or zstd, Go delivers the compressed bytes and Python
    /// aborts. Apache's Node.js client reads no compressed body.
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub(crate) compress: Option<CompressArg>,

    /// Sends each message in its own transaction, then commits or rolls back. A rolled-back message is not
    /// delivered
    #[arg(long, value_enum, value_name = "END", conflicts_with_all = ["delay", "delay_level", "auto_batch", "oneway"])]
    pub(crate) transaction: Option<TransactionArg>,

    /// Seconds to wait for unconfirmed commits before exiting. Behind a proxy, a commit takes effect only
    /// when the broker checks the transaction. Commits that remain unconfirmed are listed, and the exit code
    /// is 1
    #[arg(long, value_name = "SECONDS", default_value = "90", value_parser = values::seconds_or_zero, requires = "transaction")]
    pub(crate) commit_wait: Duration,

    /// Report format: text prints failures to standard error and a summary to standard output; json prints
    /// one object per line to standard output
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,

    #[command(flatten, next_help_heading = "Sending")]
    pub(crate) sending: SendingArgs,

    #[command(flatten, next_help_heading = "Connection")]
    pub(crate) connect: ConnectArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SendingArgs {
    /// Maximum number of sends in flight; their bodies are also limited to 32 MiB in total. Only 1 preserves
    /// the input order, so 1 is the default with --sharding-key, --queue or --input json. It
    /// then applies to each queue, and a batch counts as one send
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    #[arg(default_value_ifs = ["sharding_key", "queue"].map(|id| (id, clap::builder::ArgPredicate::IsPresent, "1")))]
    #[arg(default_value_ifs = ["json", "JSON", "Json"].map(|name| ("input", name, "1")))]
    pub(crate) concurrency: u16,

    /// Starts at most this many sends per second, evenly spaced; also 5/m or 100/h [default: no limit]
    #[arg(long = "rate", value_name = "N", value_parser = values::period)]
    pub(crate) period: Option<Duration>,

    /// Timeout of each send (milliseconds, or a duration such as 3s), including the route lookup, all
    /// attempts and the backoff between them
    #[arg(long, value_name = "MS", default_value = "3000", value_parser = values::millis)]
    pub(crate) timeout: Duration,

    /// Maximum number of attempts per send. Attempts that a busy broker refuses count only if this option is
    /// given explicitly
    #[arg(long, value_name = "N", default_value = "3", value_parser = AttemptsParser)]
    pub(crate) attempts: GivenAttempts,

    /// Milliseconds after which a send is hedged: another broker is tried in parallel, unless it is just as
    /// slow [default: two thirds of the remaining time]
    #[arg(long, value_name = "MS", value_parser = values::millis)]
    pub(crate) attempt_timeout: Option<Duration>,

    /// What a send does if no broker accepts connections: keep reconnecting until it times out, or fail
    /// immediately
    #[arg(long, value_enum, value_name = "ACTION", default_value_t = UnreachableArg::Wait)]
    pub(crate) when_unreachable: UnreachableArg,

    /// Whether to retry a send if the broker may already have the message
    #[arg(long, value_enum, default_value_t = DuplicatesArg::Allow)]
    pub(crate) duplicates: DuplicatesArg,

    /// Counts a message as stored although its broker reports that it is not replicated or flushed to disk
    #[arg(long, conflicts_with = "oneway")]
    pub(crate) accept_not_durable: bool,

    /// Does not wait for responses. A message counts as `written`, not `stored`, once the socket has accepted
    /// its last byte, and is never retried after its first byte is written
    #[arg(long, conflicts_with = "duplicates")]
    pub(crate) oneway: bool,

    /// Batches messages that are ready at the same time. Does not apply to messages with a delay or a
    /// sharding key
    #[arg(long, conflicts_with = "oneway")]
    pub(crate) auto_batch: bool,

    /// Encoding of request headers
    #[arg(long, value_enum, default_value_t = HeaderArg::Json)]
    pub(crate) header: HeaderArg,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CompressArg {
    Zlib,
    Lz4,
    Zstd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum DuplicatesArg {
    Allow,
    Forbid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HeaderArg {
    Json,
    Binary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TransactionArg {
    Commit,
    Rollback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum UnreachableArg {
    Wait,
    Fail,
}

/// `BROKER:ID`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueArg {
    pub(crate) broker: String,
    pub(crate) id: u32,
}

impl FromStr for QueueArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let only_half = if text.parse::<u32>().is_ok() { ("", text) } else { (text, "") };
        let (broker, id) = match text.rsplit_once(':').unwrap_or(only_half) {
            ("", _) => return Err("the broker name is missing"),
            (_, "") => return Err("the queue id is missing"),
            halves => halves,
        };
        let id = id.parse().map_err(|_| "the queue id is not a number")?;
        Ok(Self { broker: broker.to_owned(), id })
    }
}

/// `NAME=VALUE`.
fn property(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("the `=` is missing: expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The value of `--attempts`, unless it is the default.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GivenAttempts(pub(crate) Option<u32>);

/// Distinguishes an explicit value from an equal default.
#[derive(Clone)]
struct AttemptsParser;

impl TypedValueParser for AttemptsParser {
    type Value = GivenAttempts;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<GivenAttempts, clap::Error> {
        let attempts = clap::value_parser!(u32).range(1..).parse_ref(command, arg, value)?;
        Ok(GivenAttempts(Some(attempts)))
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<GivenAttempts, clap::Error> {
        match source {
            ValueSource::DefaultValue => Ok(GivenAttempts(None)),
            _ => self.parse_ref(command, arg, value),
        }
    }
}
