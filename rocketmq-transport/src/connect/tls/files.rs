//! Loads certificates and keys from files, and reloads them when the files change.

use std::{
    hash::{DefaultHasher, Hash, Hasher as _},
    io,
    path::Path,
    sync::Arc,
    time::Duration,
};

use rustls::{
    ClientConfig, InconsistentKeys, RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{Error as PemError, PemObject},
    },
    sign::CertifiedKey,
};
use tokio::{sync::Mutex as AsyncMutex, task::spawn_blocking, time::timeout};

use super::{
    client_certificate::ClientCertificate,
    config::{CertificateFiles, TlsConfig, Trust},
    error::TlsConfigError,
    verifier::AcceptAny,
    version_1,
};
use crate::{config::text, core::sync::Mutex, error::tls::FileStamps};

/// The current certificates, and the settings that they are loaded with.
#[derive(Debug)]
pub(super) struct TlsFiles {
    config: TlsConfig,
    loaded: Mutex<Loaded>,
    /// Held while the files are read, so that stale contents never replace newer ones.
    reading: Arc<AsyncMutex<()>>,
}

#[derive(Clone, Debug)]
struct Loaded {
    /// The hash of the files, or of the error of the last attempt to read them.
    hash: u64,
    current: CurrentTls,
}

/// The TLS settings from the last valid files, and the files' metadata when they were last read.
#[derive(Clone, Debug)]
pub(super) struct CurrentTls {
    pub(super) tls: Arc<LoadedTls>,
    pub(super) files: FileStamps,
}

/// The settings of a handshake.
#[derive(Debug)]
pub(super) struct LoadedTls {
    pub(super) config: Arc<ClientConfig>,
    pub(super) client_certificate: Arc<ClientCertificate>,
}

impl TlsFiles {
    /// Reads the files.
    pub(super) fn load(config: TlsConfig) -> Result<Self, TlsConfigError> {
        let files = FileStamps::of(config.files());
        let contents = Contents::read(&config)?;
        let current = CurrentTls { tls: Arc::new(contents.parse(&config)?), files };
        let loaded = Loaded { hash: contents.hash(), current };
        Ok(Self { config, loaded: Mutex::new(loaded), reading: Arc::default() })
    }

    /// Reads the files again, and returns the settings of the latest valid ones.
    pub(super) async fn current(self: &Arc<Self>) -> CurrentTls {
        if self.config.files().next().is_some() {
            let refresh = async {
                let files = Arc::clone(self);
                let reading = Arc::clone(&self.reading).lock_owned().await;
                let read = spawn_blocking(move || {
                    files.refresh();
                    drop(reading);
                });
                read.await
            };
            // The refresh task itself fails only if the runtime shuts down.
            if timeout(MAX_READ, refresh).await.is_err() {
                tracing::warn!(
                    event = "tls_reload_timed_out",
                    "reading the TLS certificates took more than a second; the previous certificates remain \
                     in use"
                );
            }
        }
        self.loaded.lock().current.clone()
    }

    fn refresh(&self) {
        let files = FileStamps::of(self.config.files());
        let contents = Contents::read(&self.config);
        let hash = match &contents {
            Ok(contents) => contents.hash(),
            Err(error) => hash(&error.to_string()),
        };
        let has_changed = {
            let mut loaded = self.loaded.lock();
            loaded.current.files = files;
            std::mem::replace(&mut loaded.hash, hash) != hash
        };
        if !has_changed {
            return;
        }
        match contents.and_then(|contents| contents.parse(&self.config)) {
            Ok(tls) => {
                self.loaded.lock().current.tls = Arc::new(tls);
                tracing::info!("TLS certificates have changed and were read again");
            }
            Err(error) => {
                tracing::warn!(
                    event = "tls_reload_failed", %error,
                    "the changed TLS certificates could not be loaded; the previous certificates remain in \
                     use"
                );
            }
        }
    }
}

/// The files as they were read. Not `Debug`, because of the key.
#[derive(Hash)]
struct Contents {
    roots: Option<Vec<u8>>,
    client_certificate: Option<[Vec<u8>; 2]>,
}

impl Contents {
    fn read(config: &TlsConfig) -> Result<Self, TlsConfigError> {
        let read = |setting, file: &Path| read_pem(file).map_err(|error| unreadable(setting, file, &error));
        let roots = match &config.trust {
            Trust::File(file) => Some(read(ROOTS, file)?),
            Trust::Platform | Trust::Any => None,
        };
        let client_certificate = match &config.client_certificate {
            Some(CertificateFiles { chain, key }) => {
                Some([read("client_certificate", chain)?, read("client_key", key)?])
            }
            None => None,
        };
        Ok(Self { roots, client_certificate })
    }

    fn hash(&self) -> u64 {
        hash(self)
    }

    fn parse(&self, config: &TlsConfig) -> Result<LoadedTls, TlsConfigError> {
        let provider = provider()?;
        let key = match (&config.client_certificate, &self.client_certificate) {
            (Some(files), Some([chain, key])) => Some(certified_key(files, chain, key, &provider)?),
            _ => None,
        };
        let client_certificate = Arc::new(ClientCertificate::new(key));
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsConfigError::Unsupported { reason: error.to_string() })?;
        let config = builder
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(config, provider)?)
            .with_client_cert_resolver(client_certificate.clone());
        Ok(LoadedTls { config: Arc::new(config), client_certificate })
    }

    fn verifier(
        &self,
        config: &TlsConfig,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ServerCertVerifier>, TlsConfigError> {
        let mut roots = RootCertStore::empty();
        match (&config.trust, &self.roots) {
            (Trust::Any, _) => return Ok(Arc::new(AcceptAny(provider))),
            (Trust::File(file), Some(pem)) => {
                for certificate in certificates(file, pem)? {
                    roots.add(certificate).map_err(|error| TlsConfigError::Certificate {
                        file: file.clone(),
                        reason: error.to_string(),
                    })?;
                }
            }
            _ => {
                let found = rustls_native_certs::load_native_certs();
                // System trust stores can contain old certificates that no longer parse.
                roots.add_parsable_certificates(found.certs);
                if roots.is_empty() {
                    let reason = found.errors.first().map(ToString::to_string).unwrap_or_default();
                    return Err(TlsConfigError::NoPlatformRoots { reason });
                }
            }
        }
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        let verifier = verifier.map_err(|error| TlsConfigError::Unsupported { reason: error.to_string() })?;
        Ok(verifier)
    }
}

/// The error for the `file` that `setting` names.
fn unreadable(setting: &str, file: &Path, error: &io::Error) -> TlsConfigError {
    let is_pem = contains(file.as_os_str().as_encoded_bytes(), b"-----BEGIN");
    // A value that names no file may be the private key itself, in any encoding. That also holds for the
    // client's certificate, which can be bundled with its key.
    let may_be_secret = is_pem || (setting != ROOTS && !file.exists());
    TlsConfigError::Unreadable {
        file: if may_be_secret { format!("<{setting}>").into() } else { file.to_owned() },
        reason: if is_pem { "expected the path of a file, not PEM text".into() } else { error.to_string() },
    }
}

/// Reads a PEM file. The parser would skip a section that is indented or follows a byte order mark, also in
/// the middle of a bundle.
fn read_pem(file: &Path) -> io::Result<Vec<u8>> {
    let pem = text::read(file, MAX_MIB)?;
    // Files without a last line break may have been concatenated.
    let pem =
        text::decode_lossy(&pem).replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(pem.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect::<String>().into_bytes())
}

/// The certificates in a file. At least one.
fn certificates(file: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match parsed {
        Ok(certificates) if certificates.is_empty() => {
            Err(TlsConfigError::NoCertificate { file: file.to_owned() })
        }
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(TlsConfigError::Certificate { file: file.to_owned(), reason: error.to_string() }),
    }
}

fn certified_key(
    files: &CertificateFiles,
    chain: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsConfigError> {
    let chain = certificates(&files.chain, chain)?;
    let file = files.key.clone();
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| match error {
        PemError::NoItemsFound if contains(key, b"ENCRYPTED PRIVATE KEY") => {
            TlsConfigError::EncryptedKey { file: file.clone() }
        }
        PemError::NoItemsFound => TlsConfigError::NoKey { file: file.clone() },
        // The text of the error could contain a part of the key.
        _ => TlsConfigError::Key { file: file.clone() },
    })?;
    let certified = match chain.first().and_then(version_1::public_key) {
        None => CertifiedKey::from_der(chain, key, provider),
        Some(public) => provider.key_provider.load_private_key(key).and_then(|key| {
            if key.public_key().is_some_and(|own| own != public) {
                return Err(InconsistentKeys::KeyMismatch.into());
            }
            Ok(CertifiedKey::new(chain, key))
        }),
    };
    certified.map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            TlsConfigError::KeyMismatch { certificate: files.chain.clone(), key: file }
        }
        rustls::Error::InvalidCertificate(_) => {
            TlsConfigError::Certificate { file: files.chain.clone(), reason: error.to_string() }
        }
        _ => TlsConfigError::Key { file },
    })
}

/// The application's process-wide crypto provider, or the built-in one if it has not installed one.
fn provider() -> Result<Arc<CryptoProvider>, TlsConfigError> {
    // rustls can also choose a provider by its own cargo features, but it panics if that fails.
    CryptoProvider::get_default().cloned().or_else(built_in_provider).ok_or(TlsConfigError::NoCryptoProvider)
}

#[cfg(feature = "tls")]
fn built_in_provider() -> Option<Arc<CryptoProvider>> {
    #[expect(deprecated, reason = "ring has no post-quantum algorithms, which brokers do not have either")]
    Some(Arc::new(rustls::crypto::ring::default_provider()))
}

#[cfg(not(feature = "tls"))]
fn built_in_provider() -> Option<Arc<CryptoProvider>> {
    None
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The only setting whose file is not expected to contain a private key.
const ROOTS: &str = "root_certificates";
/// The limit of a file. A system's whole bundle of root certificates has about 0.2 MiB.
const MAX_MIB: u64 = 16;
/// How long a dial waits for the files.
const MAX_READ: Duration = Duration::from_secs(1);
