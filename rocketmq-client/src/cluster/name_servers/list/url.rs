//! The URL of a list of name servers.

use std::str::FromStr;

use hyper::Uri;
use rocketmq_transport::{Peer, text::unquote};

use crate::error::build::BuildError;

/// An `http` URL. It may contain a secret, so only its host is ever printed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ListUrl {
    peer: Peer,
    uri: Uri,
}

impl ListUrl {
    /// The part of the URL `text` that may be printed. For an invalid URL, that is nothing.
    #[cfg(feature = "serde")]
    pub(crate) fn redacted(text: &str) -> String {
        text.parse::<Self>().map_or_else(|_| "…".to_owned(), |url| format!("{url:?}"))
    }

    /// The host and the port.
    pub(crate) const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// The path and the query.
    pub(super) fn path(&self) -> String {
        self.uri
            .query()
            .map_or_else(|| self.uri.path().to_owned(), |query| format!("{}?{query}", self.uri.path()))
    }

    /// The value of the `Host` header.
    pub(super) fn host(&self) -> &str {
        self.uri.authority().map_or("", |authority| authority.as_str())
    }
}

impl std::fmt::Debug for ListUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "http://{}/…", self.peer)
    }
}

impl FromStr for ListUrl {
    type Err = BuildError;

    fn from_str(text: &str) -> Result<Self, BuildError> {
        let invalid = |reason: &str| BuildError::NameServerUrl(reason.into());
        let uri: Uri = unquote(text).parse().map_err(|_| invalid("it is not a valid URL"))?;
        match uri.scheme_str() {
            Some("http") => {}
            Some("https") => return Err(invalid("https is not supported")),
            _ => return Err(invalid("it does not begin with http://")),
        }
        let authority = uri.authority().ok_or_else(|| invalid("the host is missing"))?;
        if authority.as_str().contains('@') {
            return Err(invalid("a user name is not supported"));
        }
        // `Authority::port` cannot distinguish an invalid port from a missing one.
        let has_port =
            authority.as_str() != authority.host() && authority.as_str() != format!("{}:", authority.host());
        let address = if has_port { authority.to_string() } else { format!("{}:80", authority.host()) };
        let peer = match address.parse::<Peer>() {
            Ok(peer) => peer,
            // A slash in a password ends the authority, so the invalid port would be part of the password.
            Err(_) if text.contains('@') => return Err(invalid("a user name is not supported")),
            Err(error) => return Err(invalid(&error.to_string())),
        };
        Ok(Self { peer, uri })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_host_a_port_and_a_path() {
        for (text, peer, host, path) in [
            ("http://web", "web:80", "web", "/"),
            (" http://web:8080/rocketmq/nsaddr ", "web:8080", "web:8080", "/rocketmq/nsaddr"),
            ("HTTP://10.0.0.1/a-unit?nofix=1", "10.0.0.1:80", "10.0.0.1", "/a-unit?nofix=1"),
            ("http://web?unit=a#part", "web:80", "web", "/?unit=a"),
            ("http://[::1]", "[::1]:80", "[::1]", "/"),
            ("http://[::1]:8080", "[::1]:8080", "[::1]:8080", "/"),
        ] {
            let url: ListUrl = text.parse().unwrap();
            assert_eq!((url.peer().as_str(), url.host(), &*url.path()), (peer, host, path), "{text}");
        }
    }

    #[test]
    fn an_invalid_url_has_a_reason_and_its_text_is_not_printed() {
        for (text, reason) in [
            ("", "it is not a valid URL"),
            ("http://", "it is not a valid URL"),
            ("http://a b/secret", "it is not a valid URL"),
            ("web:80", "it does not begin with http://"),
            ("web", "it does not begin with http://"),
            ("/path", "it does not begin with http://"),
            ("ftp://web/secret", "it does not begin with http://"),
            ("https://web/secret", "https is not supported"),
            ("http://user:secret@web/", "a user name is not supported"),
            (
                "http://web:99999/secret",
                "\"web:99999\" is not host:port: the port is not between 1 and 65535",
            ),
            ("http://web:0/secret", "\"web:0\" is not host:port: the port is not between 1 and 65535"),
        ] {
            let error = text.parse::<ListUrl>().unwrap_err().to_string();
            assert_eq!(error, format!("the URL of the name servers cannot be used: {reason}"), "{text}");
        }
        let url: ListUrl = "http://web/secret?secret".parse().unwrap();
        assert_eq!(format!("{url:?}"), "http://web:80/…");
    }
}
