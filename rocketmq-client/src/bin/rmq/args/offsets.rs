//! The arguments of `rmq offsets`.

use clap::Args;

use super::{
    client::{ClientArgs, OutputFormat},
    time::OffsetPoint,
};

#[derive(Debug, Args)]
pub(crate) struct OffsetsArgs {
    /// The topic
    #[arg(short, long, value_name = "NAME")]
    pub(crate) topic: String,

    /// Prints the committed offset, the latest offset and the lag of this consumer group
    #[arg(short, long, value_name = "NAME", conflicts_with = "at")]
    pub(crate) group: Option<String>,

    /// The offset to print: `earliest`, `latest`, or that of the first message stored at a time or later. A time is such as 2026-05-01T12:00:00+08:00, "2026-05-01 12:00" or 20260501120000
    /// (both local), -1h, or seconds or milliseconds since 1970
    #[arg(long, value_name = "TIME", default_value = "latest")]
    pub(crate) at: OffsetPoint,

    /// Format of the output: text is a table, json has one object per queue and line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
