//! The client certificate for mutual TLS.

use std::sync::Arc;

use rustls::{SignatureScheme, client::ResolvesClientCert, sign::CertifiedKey};

use crate::core::sync::atomic::{AtomicU64, Ordering};

/// The certificate of this client, if it has one. Counts the servers that ask for it.
pub(super) struct ClientCertificate {
    key: Option<Arc<CertifiedKey>>,
    requests: AtomicU64,
}

impl ClientCertificate {
    pub(super) fn new(key: Option<CertifiedKey>) -> Self {
        Self { key: key.map(Arc::new), requests: AtomicU64::new(0) }
    }

    /// The number of handshakes in which a server has requested a certificate.
    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.key.clone()
    }

    fn has_certs(&self) -> bool {
        self.key.is_some()
    }
}

impl std::fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientCertificate").field("has_certs", &self.has_certs()).finish_non_exhaustive()
    }
}
