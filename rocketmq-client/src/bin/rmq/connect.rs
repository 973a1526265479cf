//! The client of the commands that use a cluster.

mod access;
pub(crate) mod args;
mod config;
mod network;
mod remedy;
mod tls;

use rocketmq_client::{Admin, BuildError, Client, ClientBuilder};
use rocketmq_transport::ErrorChain;

use self::{
    args::{ClientArgs, ConnectArgs, NameServerArgs},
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
    let mut file = config::read(&args.config)?;
    if !args.name_servers.namesrv.is_empty() || args.name_servers.namesrv_url.is_some() {
        file.namesrv = None;
        file.namesrv_url = None;
    }
    let has_name_servers = file.namesrv.is_some() || file.namesrv_url.is_some();
    let builder = Client::builder().config(&file).connector(connector(&args.network)?);
    let builder =
        if args.network.map.is_empty() { builder } else { builder.address_map(&address_map(&args.network)) };
    let builder = match &args.name_servers {
        _ if has_name_servers => builder,
        NameServerArgs { namesrv_url: Some(url), .. } => builder.namesrv_url(url),
        NameServerArgs { namesrv, .. } if namesrv.is_empty() => builder.namesrv_from_env(),
        NameServerArgs { namesrv, .. } => {
            builder.name_servers(namesrv.iter().flat_map(|peers| &peers.0).cloned())
        }
    };
    let builder = match access::signer(&args.access)? {
        Some(signer) => builder.signer(signer),
        None => builder,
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

/// Builds a client. An error is one of the arguments.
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
