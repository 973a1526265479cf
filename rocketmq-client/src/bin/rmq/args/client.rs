//! The arguments that several subcommands have: name servers, access keys, timeout and output.

use std::{path::PathBuf, str::FromStr, time::Duration};

use clap::{Args, ValueEnum};
use rocketmq_transport::{Peer, text::entries};

use super::{network::NetworkArgs, values};

/// The arguments of subcommands that ask a cluster.
#[derive(Debug, Args)]
pub(crate) struct ClientArgs {
    /// Timeout for all requests together: milliseconds, or with a unit such as 3s
    #[arg(long, value_name = "MS", default_value = "5000", value_parser = values::millis)]
    timeout: Duration,

    #[command(flatten, next_help_heading = "Connection")]
    pub(crate) connect: ConnectArgs,
}

/// How a cluster is reached.
#[derive(Debug, Args)]
pub(crate) struct ConnectArgs {
    #[command(flatten)]
    pub(crate) name_servers: NameServerArgs,

    #[command(flatten)]
    pub(crate) access: AccessArgs,

    #[command(flatten)]
    pub(crate) tls: TlsArgs,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

impl ClientArgs {
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }
}

#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct NameServerArgs {
    /// Name servers: host:port, several separated by commas or semicolons; may be repeated [default: those in the
    /// environment variable NAMESRV_ADDR]
    #[arg(short, long, value_name = "ADDRESSES")]
    pub(crate) namesrv: Vec<NamesrvPeers>,

    /// URL of an HTTP server that returns the name servers
    #[arg(long, value_name = "URL")]
    pub(crate) namesrv_url: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    /// Access key; the secret key is in --secret-key-file, or in the environment variable RMQ_SECRET_KEY
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) access_key: Option<String>,

    /// File with the secret key; white space around it is ignored
    #[arg(long, value_name = "PATH", requires = "access_key")]
    pub(crate) secret_key_file: Option<PathBuf>,

    /// Namespace of the topics and groups; all names are then given and printed without it
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,

    /// Namespace that is sent in the header of each request, as namespaceV2 of Java clients is
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace_v2: Option<String>,
}

/// TLS for the connections to all name servers and brokers. Each argument implies `--tls`.
#[derive(Debug, Args)]
pub(crate) struct TlsArgs {
    /// Encrypts all connections with TLS; the other --tls options imply it
    #[arg(long)]
    pub(crate) tls: bool,

    /// File with the root certificates (PEM) that have issued those of the brokers [default: those of the system]
    #[arg(long, value_name = "FILE", conflicts_with = "tls_accept_any_certificate")]
    pub(crate) tls_ca: Option<PathBuf>,

    /// File with the certificate (PEM) of this client, for brokers that require one
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,

    /// File with the private key (PEM) for --tls-cert, without a password
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,

    /// Name that the certificates of all name servers and brokers must have [default: the host of each address]
    #[arg(long, value_name = "NAME", conflicts_with = "tls_accept_any_certificate")]
    pub(crate) tls_server_name: Option<String>,

    /// Accepts every certificate, also one that a broker has made itself. For tests only: others on the network can
    /// then read and change the messages
    #[arg(long)]
    pub(crate) tls_accept_any_certificate: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    Text,
    Json,
}

/// The value of one `--namesrv`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamesrvPeers(pub(crate) Vec<Peer>);

impl FromStr for NamesrvPeers {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let peers: Vec<Peer> =
            entries(text).map(str::parse).collect::<Result<_, _>>().map_err(|error| format!("{error}"))?;
        if peers.is_empty() {
            Err("it has no address; expected host:port".to_owned())
        } else {
            Ok(Self(peers))
        }
    }
}
