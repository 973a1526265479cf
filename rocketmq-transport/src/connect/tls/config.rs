//! TLS settings.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use rustls::pki_types::ServerName;

use super::error::TlsConfigError;

/// The certificate settings for a [`TlsConnector`](crate::TlsConnector).
///
/// Requires the `tls` or `tls-no-provider` feature.
///
/// All files must be in PEM format, and at most 16 MiB each. They are read when the connector is created, and
/// again for each connection, so that renewed certificates need no restart. If a changed file cannot be used,
/// or reading it takes longer than a second, a warning is logged and the previous certificates remain in use.
///
/// # Crypto provider
///
/// The connector uses the process-wide default rustls crypto provider if the application has installed one.
/// Otherwise it uses ring, which the `tls` feature includes. With only `tls-no-provider`, install a provider
/// before you create the connector, or that fails with [`TlsConfigError::NoCryptoProvider`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct TlsConfig {
    pub(super) trust: Trust,
    pub(super) client_certificate: Option<CertificateFiles>,
    server_name: Option<String>,
}

/// Which peer certificates to trust.
#[derive(Clone, Debug, Default)]
pub(super) enum Trust {
    /// Those issued by the root certificates of the operating system.
    #[default]
    Platform,
    /// Those issued by the certificates in this file.
    File(PathBuf),
    Any,
}

/// A certificate of this client, and its key.
#[derive(Clone)]
pub(super) struct CertificateFiles {
    pub(super) chain: PathBuf,
    pub(super) key: PathBuf,
}

/// Omits both paths, since an application may have passed the private key in place of one.
impl fmt::Debug for CertificateFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateFiles").finish_non_exhaustive()
    }
}

impl TlsConfig {
    /// Creates settings that accept a peer if its certificate is valid for its host name and chains to one of
    /// the operating system's root certificates.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts the root certificates in `file` instead of the operating system's.
    pub fn root_certificates(mut self, file: impl Into<PathBuf>) -> Self {
        self.trust = Trust::File(file.into());
        self
    }

    /// Sets the client certificate, for brokers that require mutual TLS. `certificate` contains the
    /// certificate followed by its issuer chain up to the root. `key` contains the unencrypted private key.
    /// Both can be the same file. X.509 version 1 certificates are accepted.
    pub fn client_certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.client_certificate = Some(CertificateFiles { chain: certificate.into(), key: key.into() });
        self
    }

    /// Sets the name against which every peer's certificate is verified. Default: the peer's host, which for
    /// most brokers is an IP address.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Accepts every certificate. Use it for tests only: anybody on the network can then read and change all
    /// messages.
    ///
    /// A broker without a configured certificate generates one at each start, which cannot be verified. X.509
    /// version 1 certificates lack a `subjectAltName`, so peers that present one are also accepted only with
    /// this setting.
    pub fn accept_any_certificate(mut self) -> Self {
        self.trust = Trust::Any;
        self
    }

    /// All files.
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        let roots = match &self.trust {
            Trust::File(file) => Some(file),
            Trust::Platform | Trust::Any => None,
        };
        let client = self.client_certificate.iter().flat_map(|files| [&files.chain, &files.key]);
        roots.into_iter().chain(client).map(PathBuf::as_path)
    }

    pub(super) fn checked_server_name(&self) -> Result<Option<ServerName<'static>>, TlsConfigError> {
        let parse = |name: &String| {
            ServerName::try_from(name.clone()).map_err(|_| TlsConfigError::ServerName { name: name.clone() })
        };
        self.server_name.as_ref().map(parse).transpose()
    }
}
