//! The address of a SOCKS5 proxy, and the credentials for it.

use std::{fmt, str::FromStr};

use super::error::Socks5ConfigError;
use crate::{config::text::trim, io::peer::Peer};

/// A SOCKS5 proxy's address and optional credentials. `Debug` omits the credentials.
///
/// Requires the `socks5` feature.
///
/// It can be parsed from `host:port` or `user:password@host:port`. In that form, the user name cannot contain
/// a colon.
///
/// # Examples
///
/// ```
/// use rocketmq_transport::Socks5Proxy;
///
/// let proxy: Socks5Proxy = "user:secret@[::1]:1080".parse()?;
/// assert_eq!(proxy.peer().as_str(), "[::1]:1080");
/// assert!(!format!("{proxy:?}").contains("secret"));
/// # Ok::<(), rocketmq_transport::Socks5ConfigError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Socks5Proxy {
    peer: Peer,
    credentials: Option<Credentials>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Credentials {
    pub(super) user: Box<str>,
    pub(super) password: Box<str>,
}

impl Socks5Proxy {
    /// Creates a proxy without credentials.
    #[must_use]
    pub const fn new(peer: Peer) -> Self {
        Self { peer, credentials: None }
    }

    /// Sets the user name and the password. They are only sent if the proxy asks for them, and without
    /// encryption.
    ///
    /// # Errors
    ///
    /// Fails if either value is empty or longer than 255 bytes.
    pub fn credentials(
        self,
        user: impl Into<Box<str>>,
        password: impl Into<Box<str>>,
    ) -> Result<Self, Socks5ConfigError> {
        let credentials = Credentials { user: user.into(), password: password.into() };
        let is_valid = |text: &str| (1..=255).contains(&text.len());
        if is_valid(&credentials.user) && is_valid(&credentials.password) {
            Ok(Self { credentials: Some(credentials), ..self })
        } else {
            Err(Socks5ConfigError::Credentials)
        }
    }

    /// The address.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        &self.peer
    }

    pub(super) const fn secrets(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }
}

impl FromStr for Socks5Proxy {
    type Err = Socks5ConfigError;

    fn from_str(text: &str) -> Result<Self, Socks5ConfigError> {
        let text = trim(text);
        // The password may contain an @.
        let (credentials, address) = match text.rsplit_once('@') {
            Some((credentials, address)) => (Some(credentials), address),
            None => (None, text),
        };
        let invalid = |reason| Socks5ConfigError::Proxy { reason };
        let proxy =
            Self::new(address.parse().map_err(|error: crate::io::peer::PeerError| invalid(error.reason()))?);
        match credentials.map(|credentials| credentials.split_once(':')) {
            None => Ok(proxy),
            Some(Some((user, password))) => proxy.credentials(user, password),
            Some(None) => Err(invalid("the password is missing")),
        }
    }
}

impl fmt::Debug for Socks5Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socks5Proxy").field("peer", &self.peer).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_has_an_address_and_may_have_credentials() {
        let proxy = |text: &str| text.parse::<Socks5Proxy>().unwrap();
        assert_eq!(proxy("p:1"), Socks5Proxy::new("p:1".parse().unwrap()));
        let expected = Socks5Proxy::new("[::1]:1".parse().unwrap()).credentials("u", "a:b@c").unwrap();
        assert_eq!(proxy("u:a:b@c@[::1]:1"), expected);
    }

    #[test]
    fn errors_and_debug_texts_do_not_contain_the_password() {
        let long = "secret".repeat(50);
        for (text, reason) in [
            ("u:secret@p", "the port is missing"),
            ("u:secret:p:1080", "more than one colon"),
            ("u:secret@p:x", "the port is not a number"),
            ("secret@p:1", "the password is missing"),
            (":secret@p:1", "1 to 255 bytes"),
            ("u:@p:1", "1 to 255 bytes"),
            (&format!("u:{long}@p:1"), "1 to 255 bytes"),
        ] {
            let error = text.parse::<Socks5Proxy>().expect_err(text);
            assert!(error.to_string().contains(reason), "{error}");
            assert!(!format!("{error} {error:?}").contains("secret"), "{error:?}");
        }
        let proxy: Socks5Proxy = "name:secret@p:1".parse().unwrap();
        assert_eq!(format!("{proxy:?}"), "Socks5Proxy { peer: p:1, .. }");
    }
}
