//! The client of the commands that use a cluster.

mod access;
pub(crate) mod args;
mod config;
mod network;
mod remedy;
pub(crate) mod target;
mod tls;

use rocketmq_client::{Admin, BuildError, Client, ClientBuilder};
use rocketmq_transport::ErrorChain;

use self::{
    access::AccessKeys,
    args::{ClientArgs, ConnectArgs, NameServerArgs, NamesrvPeers},
    network::{address_map, connector},
};
use crate::error::CommandError;

/// A client with these arguments. It has not connected yet.
pub(crate) fn client(args: &ConnectArgs) -> Result<Client, CommandError> {
    build(builder(args)?)
}

/// The [`Admin`] of such a client, with the timeout of the arguments.
pub(crate) fn admin(args: &ClientArgs) -> Result<Admin, CommandError> {
    Ok(client(&args.connect)?.admin().timeout(args.timeout()))
}

/// The settings of a client with these arguments.
pub(crate) fn builder(args: &ConnectArgs) -> Result<ClientBuilder, CommandError> {
    tls::check_key_files(&args.tls)?;
    let keys = AccessKeys::read(&args.access)?;
    let mut file = config::read(&args.config, &replaced_keys(args, &keys), &keys)?;
    // Credentials from the file already include what the options give.
    if file.credentials.is_none() {
        file.credentials = keys.signer()?;
    }
    let has_name_servers = file.namesrv.is_some() || file.namesrv_url.is_some();
    let builder = Client::builder().config(&file).connector(connector(&args.network)?);
    let builder =
        if args.network.map.is_empty() { builder } else { builder.address_map(&address_map(&args.network)) };
    let builder = match &args.name_servers {
        _ if has_name_servers => builder,
        NameServerArgs { namesrv_url: Some(url), .. } => builder.namesrv_url(url),
        NameServerArgs { namesrv, .. } if namesrv.is_empty() => builder.namesrv_from_env(),
        NameServerArgs { namesrv, .. } => builder.namesrv(&NamesrvPeers::join(namesrv)),
    };
    let builder = match &args.access.namespace {
        Some(namespace) => builder.namespace(namespace),
        None => builder,
    };
    let builder = match &args.access.namespace_v2 {
        Some(namespace) => builder.namespace_v2(namespace),
        None => builder,
    };
    let builder = match &args.access.instance_name {
        Some(name) => builder.instance_name(name),
        None => builder,
    };
    Ok(match tls::config(&args.tls) {
        Some(tls) => builder.tls(tls),
        None => builder,
    })
}

/// The keys of `--config` that options replace. Their values need not be valid, nor their variables set.
fn replaced_keys(args: &ConnectArgs, given: &AccessKeys<'_>) -> Vec<&'static str> {
    let has_name_servers = !args.name_servers.namesrv.is_empty() || args.name_servers.namesrv_url.is_some();
    let keys = [
        ("namesrv", has_name_servers),
        ("namesrv_url", has_name_servers),
        ("address_map", !args.network.map.is_empty()),
        ("namespace", args.access.namespace.is_some()),
        ("namespace_v2", args.access.namespace_v2.is_some()),
        ("credentials", matches!(given.signer(), Ok(Some(_)))),
        ("tls", tls::config(&args.tls).is_some()),
    ];
    keys.into_iter().filter(|(_, is_replaced)| *is_replaced).map(|(key, _)| key).collect()
}

/// Builds a client. Any failure is a usage error.
pub(crate) fn build(builder: ClientBuilder) -> Result<Client, CommandError> {
    builder.build().map_err(invalid)
}

/// The error for settings that the library refuses.
pub(crate) fn invalid(error: BuildError) -> CommandError {
    match error {
        BuildError::NoVariable(_) => CommandError::usage(format_args!("--namesrv is missing, and {error}")),
        error => CommandError::usage(ErrorChain::new(&error)),
    }
}
