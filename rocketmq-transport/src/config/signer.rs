//! The request signing trait, and its implementation for RocketMQ access control (ACL).

use std::{borrow::Cow, error::Error, fmt, future::Future, iter, pin::Pin, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;

use super::text::trim_line;
use crate::codec::{Command, command::Request};

/// Adds authentication fields to each request, once all other fields are known.
///
/// # Panics
///
/// All users of a transport share its signer, including background tasks of a client, so a panic is caught.
/// It fails only the request being signed, with [`SigningFailed`](crate::TransportErrorKind::SigningFailed)
/// and a [`Panicked`](crate::Panicked) as its source, and nothing of the request is sent. The next request is
/// signed as usual. A panic in a [`Header`](crate::Header) is not caught: it unwinds the task that polls the
/// header's request.
///
/// # Examples
///
/// For Apache's access control, use [`AclSigner`]. The signer below adds a token, as a gateway might require.
/// The package's `signer` example shows a signer that waits for its token.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use rocketmq_transport::{Request, Signer, Signing, Transport, TransportConfig};
///
/// #[derive(Debug)]
/// struct TokenSigner;
///
/// impl Signer for TokenSigner {
///     fn max_header_bytes(&self) -> usize {
///         256
///     }
///
///     fn sign<'a>(&'a self, _: &'a Request<'a>) -> Signing<'a> {
///         match std::env::var("GATEWAY_TOKEN") {
///             Ok(token) => Signing::Ready(Ok(vec![("Token".into(), token)])),
///             Err(_) => Signing::Ready(Err(Arc::new(std::io::Error::other("GATEWAY_TOKEN is not set")))),
///         }
///     }
/// }
///
/// let transport = Transport::builder(TransportConfig::default()).signer(Arc::new(TokenSigner)).build()?;
/// # Ok(()) }
/// ```
pub trait Signer: Send + Sync + fmt::Debug {
    /// The maximum number of bytes that [`sign`](Self::sign) adds to a header: names and values, without the
    /// overhead of the encoding. Admission charges it before the request is signed.
    ///
    /// If a signature needs more bytes, because it is longer or has characters that the encoding escapes, the
    /// request is admitted again with its actual size. It can then be refused, or wait again.
    fn max_header_bytes(&self) -> usize;

    /// Signs the header and body of `request`. The opaque is not signed, so the signature stays valid if the
    /// request is encoded again with another opaque.
    fn sign<'a>(&'a self, request: &'a Request<'a>) -> Signing<'a>;
}

/// The fields to add to the header, in this order.
pub type Signature = Vec<(Cow<'static, str>, String)>;

/// The error returned by a signer.
pub type SignError = Arc<dyn Error + Send + Sync>;

/// A signature that is available now or later.
pub enum Signing<'a> {
    /// The result is available.
    Ready(Result<Signature, SignError>),
    /// The signer has to wait, for example for a token. The wait counts against the request's deadline, and
    /// the future may be dropped before it completes.
    Pending(Pin<Box<dyn Future<Output = Result<Signature, SignError>> + Send + 'a>>),
}

impl fmt::Debug for Signing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready(Ok(_)) => "Ready(signed)",
            Self::Ready(Err(_)) => "Ready(failed)",
            Self::Pending(_) => "Pending",
        })
    }
}

/// Signs with an access key and a secret key, as brokers with access control require: HMAC-SHA1 over the
/// values of all fields and the body.
///
/// It adds the fields `AccessKey`, `SecurityToken` if there is one, and `Signature`. They override header
/// fields with the same names. No field may be added after signing. The signature has no timestamp, so a
/// recorded request can be replayed. `Debug` omits the keys.
///
/// # Examples
///
/// ```
/// use rocketmq_transport::AclSigner;
///
/// let signer = AclSigner::new("rocketmq-user", "12345678")?.security_token("session-1")?;
/// assert_eq!(format!("{signer:?}"), "AclSigner { .. }");
/// assert!(AclSigner::new("rocketmq-user", "").is_err());
/// # Ok::<(), rocketmq_transport::AclError>(())
/// ```
#[derive(Clone)]
pub struct AclSigner {
    access_key: String,
    security_token: Option<String>,
    /// Initialised with the secret key, which is not stored elsewhere.
    mac: HmacSha1,
}

/// Why credentials are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AclError {
    /// The access key is empty.
    #[error("the access key is empty")]
    EmptyAccessKey,
    /// The secret key is empty.
    #[error("the secret key is empty")]
    EmptySecretKey,
    /// The security token is empty. Without a token, do not set it.
    #[error("the security token is empty")]
    EmptySecurityToken,
}

impl AclError {
    /// The stable error code: `RMQ-T11`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T11"
    }
}

impl AclSigner {
    /// Creates a signer for the account `access_key`. Line breaks and byte order marks around keys and tokens
    /// are trimmed; spaces are not.
    ///
    /// # Errors
    ///
    /// Fails if either key is empty.
    pub fn new(access_key: impl Into<String>, secret_key: impl AsRef<str>) -> Result<Self, AclError> {
        let access_key = trim_line(&access_key.into()).to_owned();
        let secret_key = trim_line(secret_key.as_ref());
        if access_key.is_empty() {
            return Err(AclError::EmptyAccessKey);
        }
        if secret_key.is_empty() {
            return Err(AclError::EmptySecretKey);
        }
        let mac = HmacSha1::new_from_slice(secret_key.as_bytes()).expect("HMAC takes a key of any length");
        Ok(Self { access_key, security_token: None, mac })
    }

    /// Adds the security token of temporary credentials.
    ///
    /// # Errors
    ///
    /// Fails if the token is empty.
    pub fn security_token(mut self, token: impl Into<String>) -> Result<Self, AclError> {
        let token = trim_line(&token.into()).to_owned();
        if token.is_empty() {
            return Err(AclError::EmptySecurityToken);
        }
        self.security_token = Some(token);
        Ok(self)
    }

    /// Whether the received `request` carries these credentials and was signed with them. A server uses this
    /// to authenticate requests. The signatures are compared in constant time.
    #[must_use]
    pub fn has_signed(&self, request: &Command) -> bool {
        let received = |name| request.field(name);
        let signature = received(SIGNATURE).and_then(|text| STANDARD.decode(text.as_bytes()).ok());
        received(ACCESS_KEY).as_deref() == Some(&self.access_key)
            && received(SECURITY_TOKEN).as_deref() == self.security_token.as_deref()
            && signature.is_some_and(|signature| {
                self.digest(request.fields().collect(), request.body()).verify_slice(&signature).is_ok()
            })
    }

    /// The fields of the credentials, in the order of the header.
    fn credentials(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let token = self.security_token.iter().map(|token| (SECURITY_TOKEN, token));
        iter::once((ACCESS_KEY, &self.access_key)).chain(token)
    }

    /// The digest of a request: the values of all fields except the signature, sorted by name, and then the
    /// body. Of duplicate names only the last value counts, as for brokers.
    fn digest(&self, mut fields: Vec<(Cow<'_, str>, Cow<'_, str>)>, body: &[u8]) -> HmacSha1 {
        fields.retain(|(name, _)| name != SIGNATURE);
        // Brokers sort by UTF-16 unit. The sort is stable, so the last of duplicate names remains the last.
        fields.sort_by(|(one, _), (other, _)| one.encode_utf16().cmp(other.encode_utf16()));
        let mut mac = self.mac.clone();
        for (index, (name, value)) in fields.iter().enumerate() {
            if fields.get(index + 1).is_none_or(|(next, _)| next != name) {
                mac.update(value.as_bytes());
            }
        }
        mac.chain_update(body)
    }
}

impl Signer for AclSigner {
    fn max_header_bytes(&self) -> usize {
        let credentials: usize = self.credentials().map(|(name, value)| name.len() + value.len()).sum();
        credentials + SIGNATURE.len() + SIGNATURE_BYTES
    }

    fn sign<'a>(&'a self, request: &'a Request<'a>) -> Signing<'a> {
        let fields = request.fields().into_iter().map(|(name, value)| (name.into(), value.into()));
        let credentials = self.credentials().map(|(name, value)| (name.into(), value.into()));
        let digest = self.digest(fields.chain(credentials).collect(), &request.body);
        let signature = STANDARD.encode(digest.finalize().into_bytes());
        let mut added: Signature =
            self.credentials().map(|(name, value)| (name.into(), value.clone())).collect();
        added.push((SIGNATURE.into(), signature));
        Signing::Ready(Ok(added))
    }
}

impl fmt::Debug for AclSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclSigner").finish_non_exhaustive()
    }
}

type HmacSha1 = Hmac<Sha1>;

/// The fields of access control (`SessionCredentials`).
const ACCESS_KEY: &str = "AccessKey";
const SECURITY_TOKEN: &str = "SecurityToken";
const SIGNATURE: &str = "Signature";
/// The length of 20 bytes of SHA-1 in Base64.
const SIGNATURE_BYTES: usize = 28;

#[cfg(test)]
mod tests;
