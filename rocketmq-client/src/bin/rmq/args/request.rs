//! The arguments of `rmq request`.

use clap::Args;

use super::client::ClientArgs;

#[derive(Debug, Args)]
pub(crate) struct RequestArgs {
    /// The topic
    #[arg(short, long, value_name = "NAME")]
    pub(crate) topic: String,

    /// The text of the request
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) body: String,

    /// Tag, by which consumers filter
    #[arg(long, value_name = "TAG")]
    pub(crate) tag: Option<String>,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
