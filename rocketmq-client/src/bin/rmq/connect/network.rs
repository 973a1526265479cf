//! The network between this machine and the brokers: a proxy, and the address map.

use std::{convert::Infallible, fmt, str::FromStr, sync::Arc};

use clap::Args;
use rocketmq_transport::{Connector, Destinations, Socks5Connector, Socks5Proxy, TcpConnector};

use crate::error::CommandError;

#[derive(Debug, Args)]
pub(crate) struct NetworkArgs {
    /// Connects to REACHABLE instead of the address that a broker announces, for example from inside a
    /// container; may be repeated
    ///
    /// Give both as host:port, or both as a host alone to map all its ports. `rmq route` prints the announced
    /// addresses. Name server addresses are not mapped.
    #[arg(long, value_name = "ANNOUNCED=REACHABLE")]
    pub(crate) map: Vec<String>,

    /// Connects to name servers and brokers through this SOCKS5 proxy, which also resolves their names
    #[arg(long, value_name = "[USER:PASSWORD@]HOST:PORT")]
    pub(crate) socks5: Option<ProxyText>,
}

/// The value of `--socks5`. It is parsed later, because an error of the argument parser would contain the
/// password.
#[derive(Clone)]
pub(crate) struct ProxyText(pub(crate) String);

impl FromStr for ProxyText {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for ProxyText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProxyText(..)")
    }
}

/// Opens the connections, through a proxy if the arguments have one.
pub(crate) fn connector(args: &NetworkArgs) -> Result<Arc<dyn Connector>, CommandError> {
    let tcp = Arc::new(TcpConnector::new());
    let Some(proxy) = &args.socks5 else { return Ok(tcp) };
    let proxy: Socks5Proxy = proxy.0.parse().map_err(CommandError::usage)?;
    let all: Destinations = "*".parse().map_err(CommandError::usage)?;
    Ok(Arc::new(Socks5Connector::new(tcp).through(proxy, all)))
}

/// The entries of all `--map`.
pub(crate) fn address_map(args: &NetworkArgs) -> String {
    args.map.join(";")
}
