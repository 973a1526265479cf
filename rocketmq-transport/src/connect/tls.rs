//! Connections over TLS.

mod client_certificate;
mod config;
mod error;
mod files;
mod handshake;
mod stream;
mod verifier;
mod version_1;

use std::{io, sync::Arc};

use rustls::pki_types::ServerName;

#[cfg(all(feature = "tls", feature = "test-support"))]
pub(crate) use self::verifier::AcceptAny;
pub use self::{config::TlsConfig, error::TlsConfigError};
use self::{
    files::{CurrentTls, TlsFiles},
    handshake::shake_hands,
};
use super::{
    connector::{Connecting, Connector, DialOptions},
    resolver::Resolver,
    until::until,
};
use crate::{
    error::tls::{TlsError, TlsErrorKind},
    io::{peer::Peer, stream::Stream},
};

/// Opens connections with another connector and encrypts them with TLS 1.2 or 1.3.
///
/// Requires the `tls` or `tls-no-provider` feature.
///
/// The peer's certificate is verified according to the [`TlsConfig`]. There is no fallback to plaintext.
/// Sessions are resumed, without early data, so later connections to a peer skip the certificate exchange.
///
/// The handshake counts against the dial's deadline. If it fails, the error is an [`io::Error`] that wraps a
/// [`TlsError`].
///
/// With TLS 1.3, a server checks the client's certificate after the handshake. The dial waits up to one round
/// trip plus 200 ms for the result. A later rejection closes the connection, and any request sent by then has
/// an unknown outcome.
///
/// # Examples
///
/// ```no_run
/// # fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use rocketmq_transport::{TcpConnector, TlsConfig, TlsConnector, Transport, TransportConfig};
///
/// let tls = TlsConfig::new().root_certificates("ca.pem").server_name("rocketmq.example.com");
/// let connector = TlsConnector::new(tls, Arc::new(TcpConnector::new()))?;
/// let transport = Transport::builder(TransportConfig::default()).connector(Arc::new(connector)).build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct TlsConnector {
    files: Arc<TlsFiles>,
    server_name: Option<ServerName<'static>>,
    connector: Arc<dyn Connector>,
}

impl TlsConnector {
    /// Creates a TLS connector on top of `connector`, and loads the files named in `config`.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be used, the server name is invalid, or there is no
    /// [crypto provider](TlsConfig#crypto-provider). The error describes the first problem found.
    pub fn new(config: TlsConfig, connector: Arc<dyn Connector>) -> Result<Self, TlsConfigError> {
        let server_name = config.checked_server_name()?;
        Ok(Self { files: Arc::new(TlsFiles::load(config)?), server_name, connector })
    }

    async fn open(&self, peer: &Peer, options: DialOptions) -> io::Result<Stream> {
        let DialOptions { deadline, progress, .. } = options.clone();
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(peer.server_name().to_owned()).map_err(|error| {
                io::Error::new(io::ErrorKind::InvalidInput, format!("no server name for {peer}: {error}"))
            })?,
        };
        let stream = self.connector.connect(peer, options).await?;
        let remote = stream.remote;
        let server = remote.map_or_else(|| peer.to_string(), |remote| remote.to_string());
        progress.note(format!("{server}: the TLS handshake is not complete"));
        let CurrentTls { tls, files } = self.files.current().await;
        let encrypted =
            until(deadline.at(), shake_hands(stream, &tls, name, deadline)).await.unwrap_or_else(|| {
                let limit = format!("the connect timeout is {} ms", deadline.budget().as_millis());
                Err(TlsError::new(TlsErrorKind::TimedOut, remote, limit))
            });
        encrypted.map_err(|error| error.with_files(files).into())
    }
}

impl Connector for TlsConnector {
    fn connect<'a>(&'a self, peer: &'a Peer, options: DialOptions) -> Connecting<'a> {
        Box::pin(self.open(peer, options))
    }

    fn resolver(&self) -> Option<Arc<dyn Resolver>> {
        self.connector.resolver()
    }
}
