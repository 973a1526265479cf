//! Support for X.509 version 1 certificates, which Apache RocketMQ's TLS guide produces with OpenSSL before
//! 3.2. rustls parses them only as roots.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, PeerMisbehaved,
    client::danger::HandshakeSignatureValid,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer},
};
use webpki::{EndEntityCert, Error::UnsupportedCertVersion, RawPublicKeyEntity};

/// The public key of `certificate`, if it has version 1.
pub(super) fn public_key(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let Err(UnsupportedCertVersion) = EndEntityCert::try_from(certificate) else { return None };
    // This only parses the certificate; it does not trust it as a root.
    webpki::anchor_from_trusted_cert(certificate).ok().map(|anchor| webpki::spki_for_anchor(&anchor))
}

/// Whether a certificate was refused for its version.
pub(super) fn is_cause_of(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = error else { return false };
    matches!(cause.downcast_ref(), Some(UnsupportedCertVersion))
}

/// Checks that the owner of `key` has signed `message`. rustls has such a function only for TLS 1.3.
pub(super) fn verify_tls12_signature(
    message: &[u8],
    key: &SubjectPublicKeyInfoDer<'_>,
    signed: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = RawPublicKeyEntity::try_from(key).map_err(|_| CertificateError::BadEncoding)?;
    let scheme = supported.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
    // In TLS 1.2 a scheme does not determine the curve, so it can have several algorithms.
    let (_, algorithms) = scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    if algorithms
        .iter()
        .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok())
    {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}
