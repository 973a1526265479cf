//! The settings of TLS.

use std::path::PathBuf;

use clap::Args;
use rocketmq_transport::TlsConfig;

use crate::error::CommandError;

/// TLS for the connections to all name servers and brokers. Each argument implies `--tls`.
#[derive(Debug, Args)]
pub(crate) struct TlsArgs {
    /// Encrypts all connections with TLS; the other --tls options imply it
    #[arg(long)]
    pub(crate) tls: bool,

    /// PEM file with the root certificates used to verify servers [default: the system's root certificates]
    #[arg(long, value_name = "FILE", conflicts_with = "tls_accept_any_certificate")]
    pub(crate) tls_ca: Option<PathBuf>,

    /// PEM file with the client certificate, for brokers that require one
    // Without `allow_hyphen_values`, clap would quote a PEM text in place of a path as an unknown option.
    #[arg(long, value_name = "FILE", requires = "tls_key", allow_hyphen_values = true)]
    pub(crate) tls_cert: Option<PathBuf>,

    /// PEM file with the unencrypted private key for --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert", allow_hyphen_values = true)]
    pub(crate) tls_key: Option<PathBuf>,

    /// Name expected in the certificates of all name servers and brokers [default: the host of each address]
    #[arg(long, value_name = "NAME", conflicts_with = "tls_accept_any_certificate")]
    pub(crate) tls_server_name: Option<String>,

    /// Accepts any certificate, including self-signed ones. For testing only: others on the network can then
    /// read and alter messages
    #[arg(long)]
    pub(crate) tls_accept_any_certificate: bool,
}

/// Checks that the files which can hold a private key exist. An error names the option and not its value,
/// which may be the key itself.
pub(crate) fn check_key_files(args: &TlsArgs) -> Result<(), CommandError> {
    for (option, file) in [("--tls-cert", &args.tls_cert), ("--tls-key", &args.tls_key)] {
        if let Some(Err(error)) = file.as_ref().map(|file| file.metadata()) {
            return Err(CommandError::usage(format_args!(
                "the file given to {option} cannot be read: {error}"
            )));
        }
    }
    Ok(())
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
