//! The first bytes of data that is not a frame.

use std::fmt::{self, Write as _};

/// Up to 16 bytes from the start of data that is not a valid frame.
///
/// `Display` prints them in hex, followed by the protocol's name if they match a known protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstBytes {
    bytes: [u8; SHOWN],
    len: u8,
}

impl FirstBytes {
    pub(in crate::codec) fn of(buffer: &[u8]) -> Self {
        let mut bytes = [0; SHOWN];
        let shown = &buffer[..buffer.len().min(SHOWN)];
        bytes[..shown.len()].copy_from_slice(shown);
        Self { bytes, len: shown.len() as u8 }
    }

    /// The bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    /// Whether the bytes are the `SETTINGS` frame that an HTTP/2 server sends first.
    pub(crate) fn is_http2_settings(&self) -> bool {
        matches!(self.as_slice(), [0, 0, _, 4, 0, 0, 0, 0, ..])
    }

    /// Names the known protocol that starts with these bytes, if any. A match suggests a wrong port, a proxy,
    /// or unexpected TLS.
    #[must_use]
    pub fn looks_like(&self) -> Option<&'static str> {
        let bytes = self.as_slice();
        if self.is_http2_settings() {
            return Some("the settings of an HTTP/2 server, such as gRPC's");
        }
        PROTOCOLS.iter().find(|(first, _)| bytes.starts_with(first)).map(|&(_, name)| name)
    }
}

impl fmt::Display for FirstBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.as_slice().iter().enumerate() {
            if index > 0 {
                f.write_char(' ')?;
            }
            write!(f, "{byte:02x}")?;
        }
        match self.looks_like() {
            Some(protocol) => write!(f, " (looks like {protocol})"),
            None => Ok(()),
        }
    }
}

/// The first bytes of protocols that are often found on a wrong port.
const PROTOCOLS: [(&[u8], &str); 12] = [
    (b"HTTP/1", "an HTTP/1 response"),
    (b"HTTP", "an HTTP response"),
    (b"PRI ", "the HTTP/2 preface"),
    (b"GET ", "an HTTP request"),
    (b"POST", "an HTTP request"),
    (b"PUT ", "an HTTP request"),
    (b"HEAD", "an HTTP request"),
    (b"OPTI", "an HTTP request"),
    (b"\x15\x03", "a TLS alert"),
    (b"\x16\x03", "a TLS handshake"),
    (b"\x03\x00\x00", "an RDP connection"),
    (b"SSH-", "SSH"),
];

/// The number of bytes that are kept.
const SHOWN: usize = 16;
