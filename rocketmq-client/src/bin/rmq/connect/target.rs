//! The client for a second cluster. It gets nothing from the options or the environment variables of the
//! first, so that no credentials reach the wrong cluster.

use std::path::PathBuf;

use clap::Args;
use rocketmq_client::{Client, ClientBuilder};
use rocketmq_transport::ErrorChain;

use super::{
    access::AccessKeys,
    args::NamesrvPeers,
    config::{self, ConfigArgs},
};
use crate::error::CommandError;

#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// Name servers of the target cluster, written as for --namesrv [default: from --to-config, or else the
    /// source's cluster]
    #[arg(long, value_name = "ADDRESSES", group = "target")]
    to_namesrv: Vec<NamesrvPeers>,

    /// Connection settings of the target cluster, such as credentials and TLS, in a file as for --config. No
    /// connection option applies to that cluster, nor does NAMESRV_ADDR or RMQ_SECRET_KEY
    #[arg(long, value_name = "FILE", allow_hyphen_values = true, group = "target")]
    to_config: Option<PathBuf>,

    /// The section of the --to-config file to use, as for --config-section
    #[arg(long, value_name = "KEYS", requires = "to_config")]
    to_config_section: Option<String>,
}

/// A client with these arguments, and with the settings that `adjust` adds. `None` if they name no cluster.
pub(crate) fn client(
    args: &TargetArgs,
    adjust: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> Result<Option<Client>, CommandError> {
    if args.to_namesrv.is_empty() && args.to_config.is_none() {
        return Ok(None);
    }
    let file = ConfigArgs { config: args.to_config.clone(), config_section: args.to_config_section.clone() };
    let replaced: &[_] = if args.to_namesrv.is_empty() { &[] } else { &["namesrv", "namesrv_url"] };
    let file = config::read(&file, replaced, &AccessKeys::NONE).map_err(|error| match error {
        CommandError::Usage(reason) => CommandError::Usage(reason.replace(" --config", " --to-config")),
        error => error,
    })?;
    let mut builder = Client::builder().config(&file);
    if !args.to_namesrv.is_empty() {
        builder = builder.namesrv(&NamesrvPeers::join(&args.to_namesrv));
    } else if file.namesrv.is_none() && file.namesrv_url.is_none() {
        return Err(CommandError::usage("--to-config names no name servers, so pass --to-namesrv"));
    }
    let invalid = |error| CommandError::usage(format_args!("the target: {}", ErrorChain::new(&error)));
    adjust(builder).build().map(Some).map_err(invalid)
}
