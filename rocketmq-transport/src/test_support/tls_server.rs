//! A TLS server and a raw TLS client configuration for tests.

use std::{fmt, io, net::SocketAddr, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore, ServerConfig, ServerConnection,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, copy_bidirectional},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::certificates::{Authority, Issued};
use crate::connect::AcceptAny;

/// Accepts TLS on any stream, including in-memory ones.
///
/// Requires the `test-support` and `tls` features.
#[derive(Clone)]
pub struct TlsServer(TlsAcceptor);

impl TlsServer {
    /// Creates a server that presents `issued`. If `clients` is set, the server requires a client certificate
    /// from that authority.
    ///
    /// # Panics
    ///
    /// If a file cannot be used.
    #[must_use]
    pub fn new(issued: &Issued, clients: Option<&Authority>) -> Self {
        let provider = provider();
        let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let config = config.with_safe_default_protocol_versions().expect("versions that ring supports");
        let config = match clients {
            None => config.with_no_client_auth(),
            Some(authority) => {
                let mut roots = RootCertStore::empty();
                roots.add(certificate(authority.root())).expect("the certificate of an authority");
                let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
                config.with_client_cert_verifier(verifier.build().expect("a root certificate"))
            }
        };
        let key = PrivateKeyDer::from_pem_file(&issued.key).expect("a key");
        let config = config.with_single_cert(vec![certificate(&issued.certificate)], key);
        Self(Arc::new(config.expect("the key of the certificate")).into())
    }

    /// Completes the handshake on a connection.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if either side rejects the handshake.
    pub async fn accept<IO>(&self, stream: IO) -> io::Result<TlsStream<IO>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        self.0.accept(stream).await
    }

    /// The state of one connection, for a test that moves the bytes itself.
    #[must_use]
    pub fn connection(&self) -> ServerConnection {
        ServerConnection::new(Arc::clone(self.0.config())).expect("a valid configuration")
    }

    /// Listens on a free port of 127.0.0.1, and relays each connection in plain text to `server`, as long as
    /// the runtime runs.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error if the socket cannot be bound.
    pub async fn relay(&self, server: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let acceptor = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                tokio::spawn(async move {
                    let mut near = acceptor.accept(stream).await?;
                    copy_bidirectional(&mut near, &mut TcpStream::connect(server).await?).await
                });
            }
        });
        Ok(address)
    }
}

impl fmt::Debug for TlsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsServer").finish_non_exhaustive()
    }
}

/// Returns a rustls client configuration that accepts any certificate, for connections made without a
/// transport.
///
/// Requires the `test-support` and `tls` features.
#[must_use]
pub fn tls_client_config() -> Arc<ClientConfig> {
    let provider = provider();
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let config = config.with_safe_default_protocol_versions().expect("versions that ring supports");
    let verifier = Arc::new(AcceptAny(provider));
    Arc::new(config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

fn certificate(file: impl AsRef<std::path::Path>) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(file).expect("a certificate")
}

fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "tests need no post-quantum algorithms")]
    Arc::new(ring::default_provider())
}
