//! The settings of TLS.

use std::path::PathBuf;

use clap::Args;
use rocketmq_transport::TlsConfig;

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

/// The settings of TLS. `None` without any argument for it.
pub(crate) fn config(args: &TlsArgs) -> Option<TlsConfig> {
    let is_requested = args.tls
        || args.tls_ca.is_some()
        || args.tls_cert.is_some()
        || args.tls_server_name.is_some()
        || args.tls_accept_any_certificate;
    if !is_requested {
        return None;
    }
    let mut config = TlsConfig::new();
    if let Some(file) = &args.tls_ca {
        config = config.root_certificates(file);
    }
    if let (Some(certificate), Some(key)) = (&args.tls_cert, &args.tls_key) {
        config = config.client_certificate(certificate, key);
    }
    if let Some(name) = &args.tls_server_name {
        config = config.server_name(name);
    }
    if args.tls_accept_any_certificate {
        config = config.accept_any_certificate();
    }
    Some(config)
}
