//! Certificates for tests.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use tempfile::TempDir;

/// A certificate authority for tests. It keeps its own certificate and those it issues in a temporary
/// directory, which is removed on drop.
///
/// Requires the `test-support` and `tls` features.
///
/// # Panics
///
/// All methods panic if a file cannot be written.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    folder: TempDir,
    issued: AtomicU32,
}

/// The PEM files for an issued certificate and its private key.
///
/// Requires the `test-support` and `tls` features.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The file with the certificate.
    pub certificate: PathBuf,
    /// The file with the key, in PKCS#8.
    pub key: PathBuf,
}

impl Authority {
    /// Creates an authority with a new key and a new temporary directory.
    #[must_use]
    pub fn new() -> Self {
        let folder = TempDir::with_prefix("rocketmq-certificates-").expect("a folder for certificates");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // Verifiers find an issuer by its name, so no two authorities may share one.
        let name = folder.path().file_name().expect("a named folder").to_string_lossy();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = new_key();
        let certificate = params.self_signed(&key).expect("valid parameters");
        write(&folder.path().join(ROOT), &certificate.pem());
        Self { issuer: Issuer::new(params, key), folder, issued: AtomicU32::new(0) }
    }

    /// The path to the authority's root certificate.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        self.file(ROOT)
    }

    /// The path to `name` in the authority's directory. The file need not exist.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Issues a certificate for some hosts, which are names or IP addresses.
    #[must_use]
    pub fn issue(&self, hosts: &[&str]) -> Issued {
        self.issue_until(hosts, 4_000)
    }

    /// Issues a certificate that is valid until the end of the year before `year`.
    #[must_use]
    pub fn issue_until(&self, hosts: &[&str], year: i32) -> Issued {
        let names: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        params.distinguished_name.push(DnType::CommonName, hosts.join(" "));
        params.not_after = date_time_ymd(year, 1, 1);
        let key = new_key();
        let certificate = params.signed_by(&key, &self.issuer).expect("valid parameters");
        let number = self.issued.fetch_add(1, Ordering::Relaxed);
        let [certificate_file, key_file] =
            ["pem", "key"].map(|extension| self.file(&format!("{number}.{extension}")));
        write(&certificate_file, &certificate.pem());
        write(&key_file, &key.serialize_pem());
        Issued { certificate: certificate_file, key: key_file }
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

/// A handshake with the default curve, P-384, takes many times as long.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key")
}

fn write(file: &Path, text: &str) {
    fs::write(file, text).expect("a file for a certificate");
}

const ROOT: &str = "root.pem";
