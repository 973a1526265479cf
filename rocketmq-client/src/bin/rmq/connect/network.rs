//! The network between this machine and the brokers: a proxy, and the address map.

use std::{env, fmt, str::FromStr, sync::Arc};

use clap::Args;
use rocketmq_transport::{
    Connector, Destinations, Socks5ConfigError, Socks5Connector, Socks5Proxy, TcpConnector, text,
};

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

    /// Connects to name servers and brokers through this SOCKS5 proxy, which also resolves their names. The
    /// user's password is read from the RMQ_SOCKS5_PASSWORD environment variable
    #[arg(long, value_name = "[USER@]HOST:PORT")]
    pub(crate) socks5: Option<ProxyText>,
}

/// The value of `--socks5`. It is parsed later, because an error of the argument parser would quote a
/// password that was given by mistake.
#[derive(Clone)]
pub(crate) struct ProxyText(pub(crate) String);

impl ProxyText {
    fn parse(&self) -> Result<Socks5Proxy, String> {
        let text = text::trim(&self.0);
        let (user, address) = text.rsplit_once('@').map_or((None, text), |(user, rest)| (Some(user), rest));
        if user.is_some_and(|user| user.contains(':')) {
            return Err(format!(
                "--socks5 takes no password, since other users can see it in the process list: give \
                 USER@HOST:PORT, and set {PASSWORD_VARIABLE}"
            ));
        }
        let proxy: Socks5Proxy = address.parse().map_err(|error| match error {
            Socks5ConfigError::Proxy { reason } => {
                format!("--socks5 is written as [USER@]HOST:PORT: {reason}")
            }
            error => error.to_string(),
        })?;
        let Some(user) = user else { return Ok(proxy) };
        let password = env::var(PASSWORD_VARIABLE).map_err(|_| {
            format!("--socks5 with a user needs the password in {PASSWORD_VARIABLE}, as UTF-8")
        })?;
        proxy.credentials(user, text::trim_line(&password)).map_err(|error| error.to_string())
    }
}

impl FromStr for ProxyText {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, !> {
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
    let proxy = proxy.parse().map_err(CommandError::usage)?;
    let all: Destinations = "*".parse().map_err(CommandError::usage)?;
    Ok(Arc::new(Socks5Connector::new(tcp).through(proxy, all)))
}

/// The entries of all `--map`.
pub(crate) fn address_map(args: &NetworkArgs) -> String {
    args.map.join(";")
}

const PASSWORD_VARIABLE: &str = "RMQ_SOCKS5_PASSWORD";
