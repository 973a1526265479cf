//! Catches panics in user-supplied code and converts them to errors.

use std::{
    any::Any,
    fmt,
    future::{Future, poll_fn},
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    task::Poll,
};

use crate::error::excerpt::Excerpt;

/// The kinds of user code that a transport or server calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UserCode {
    /// A [`Connector`](crate::Connector).
    Connector,
    /// A [`Resolver`](crate::Resolver).
    Resolver,
    /// A [`Signer`](crate::Signer).
    Signer,
    /// The [`Header`](crate::Header) of a request or response.
    Header,
    /// A [`Handler`](crate::Handler) or a [`PeerRequestHandler`](crate::PeerRequestHandler).
    Handler,
}

impl fmt::Display for UserCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connector => "connector",
            Self::Resolver => "resolver",
            Self::Signer => "signer",
            Self::Header => "header",
            Self::Handler => "handler",
        })
    }
}

/// A panic caught in user code. It appears in the source chain of the affected request's error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Panicked {
    user_code: UserCode,
    message: Option<Box<str>>,
}

impl Panicked {
    /// `payload` is the panic as caught by [`catch_unwind`] or returned by a joined task.
    pub(crate) fn new(user_code: UserCode, payload: Box<dyn Any + Send>) -> Self {
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        let message = text.map(excerpt);
        // The payload also comes from user code, so dropping it can panic again.
        if let Err(another) = catch_unwind(AssertUnwindSafe(|| drop(payload))) {
            mem::forget(another);
        }
        Self { user_code, message }
    }

    /// The kind of code that panicked.
    #[must_use]
    pub const fn user_code(&self) -> UserCode {
        self.user_code
    }

    /// The panic message, if it is a string: an [`Excerpt`] of its first 200 characters.
    #[must_use]
    pub fn message(&self) -> Option<&str> {
        self.message.as_deref()
    }

    /// The stable error code: `RMQ-T13`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T13"
    }
}

impl fmt::Display for Panicked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} panicked", self.user_code)?;
        match &self.message {
            Some(message) => write!(f, ": {message}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Panicked {}

impl From<Panicked> for std::io::Error {
    fn from(panicked: Panicked) -> Self {
        Self::other(panicked)
    }
}

/// Runs user code.
pub(crate) fn catch<T>(user_code: UserCode, run: impl FnOnce() -> T) -> Result<T, Panicked> {
    // Unwind safe: state that is left inconsistent belongs to the user code, which is not called again for
    // this request.
    catch_unwind(AssertUnwindSafe(run)).map_err(|payload| Panicked::new(user_code, payload))
}

/// Runs a future of user code. Cancel safe if `future` is. A panic while a pending `future` is dropped is not
/// caught.
pub(crate) async fn catch_async<F: Future>(user_code: UserCode, future: F) -> Result<F::Output, Panicked> {
    let mut future = pin!(future);
    poll_fn(|cx| match catch(user_code, || future.as_mut().poll(cx)) {
        Ok(polled) => polled.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    })
    .await
}

fn excerpt(text: &str) -> Box<str> {
    let end = text.char_indices().nth(MAX_MESSAGE_CHARS).map_or(text.len(), |(end, _)| end);
    Excerpt::text(&text[..end]).into_cow().into()
}

/// Maximum characters of a panic message in an error.
const MAX_MESSAGE_CHARS: usize = 200;

#[cfg(test)]
mod tests {
    use std::panic::panic_any;

    use super::*;

    #[test]
    fn a_panic_has_its_origin_and_its_message_on_one_line() {
        let payloads: [(Box<dyn Any + Send>, &str); 3] = [
            (Box::new("no key"), "the signer panicked: no key"),
            (Box::new("no key 7\nfor b".to_owned()), r"the signer panicked: no key 7\nfor b"),
            (Box::new(7), "the signer panicked"),
        ];
        for (payload, text) in payloads {
            let panicked = Panicked::new(UserCode::Signer, payload);
            assert_eq!((panicked.to_string().as_str(), panicked.user_code()), (text, UserCode::Signer));
        }
        let panicked = Panicked::new(UserCode::Signer, Box::new("x".repeat(5_000_000)));
        assert_eq!(panicked.message().map(str::len), Some(MAX_MESSAGE_CHARS));
    }

    #[test]
    fn a_payload_that_panics_when_dropped_is_leaked() {
        struct PanicsWhenDropped;
        impl Drop for PanicsWhenDropped {
            fn drop(&mut self) {
                panic_any("in the drop");
            }
        }
        let panicked = catch(UserCode::Handler, || panic_any(PanicsWhenDropped)).unwrap_err();
        assert_eq!(panicked.to_string(), "the handler panicked");
    }

    #[tokio::test]
    async fn panics_are_caught_before_and_after_the_first_await() {
        for waits in [0, 1] {
            let panics = async {
                for _ in 0..waits {
                    tokio::task::yield_now().await;
                }
                assert!(waits > 1, "after {waits} waits");
            };
            let panicked = catch_async(UserCode::Connector, panics).await.unwrap_err();
            assert_eq!(panicked.message(), Some(format!("after {waits} waits").as_str()));
        }
        assert_eq!(catch_async(UserCode::Connector, async { 7 }).await, Ok(7));
    }
}
