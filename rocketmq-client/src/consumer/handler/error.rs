//! The error with which a handler chooses what becomes of its message.

use std::{error::Error, fmt, time::Duration};

use rocketmq_transport::ErrorChain;

type Cause = Box<dyn Error + Send + Sync>;

/// The failure of a handler of [`run`](crate::MessageConsumer::run), and what becomes of its message, or of all messages of its batch.
///
/// `?` converts any error, an `anyhow::Error` or a text into one with [`FailureAction::Retry`]. `Display` and the log show all causes.
///
/// It must be the error type of the handler: inside another error it has no effect. Like `anyhow::Error`, it does not implement [`Error`].
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use rocketmq_client::{HandlerError, ReceivedMessage};
///
/// # async fn charge(_: &str) -> std::io::Result<bool> { Ok(true) }
/// async fn bill(message: ReceivedMessage) -> Result<(), HandlerError> {
///     let account = str::from_utf8(message.body()).map_err(HandlerError::dead_letter)?;
///     if !charge(account).await? {
///         return Err(HandlerError::retry_after(Duration::from_secs(600), "the account is empty"));
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug)]
#[doc(alias = "nack")]
pub struct HandlerError {
    action: FailureAction,
    cause: Cause,
}

/// What becomes of a message whose handler has failed.
///
/// In the [last attempt](crate::ConsumerBuilder::max_attempts), each of them makes a dead letter. The delays of a group consumer are those of
/// [`GroupDelivery::retry`](crate::GroupDelivery::retry) and [`retry_after`](crate::GroupDelivery::retry_after).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureAction {
    /// It is delivered again after the consumer's [retry delay](crate::ConsumerBuilder::retry_delays).
    Retry,
    /// It is delivered again after this time, or after 3 days at most.
    RetryAfter(Duration),
    /// It is moved to the dead letters now, as by [`Delivery::dead_letter`](crate::Delivery::dead_letter).
    DeadLetter,
}

impl HandlerError {
    /// Asks for another delivery after `delay`: [`FailureAction::RetryAfter`].
    pub fn retry_after(delay: Duration, cause: impl Into<Cause>) -> Self {
        Self { action: FailureAction::RetryAfter(delay), cause: cause.into() }
    }

    /// Gives up a message that no later attempt could process: [`FailureAction::DeadLetter`].
    pub fn dead_letter(cause: impl Into<Cause>) -> Self {
        Self { action: FailureAction::DeadLetter, cause: cause.into() }
    }

    /// What the handler has chosen.
    #[must_use]
    pub const fn action(&self) -> FailureAction {
        self.action
    }

    /// The error of the application.
    #[must_use]
    pub fn cause(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.cause
    }
}

impl<E: Into<Cause>> From<E> for HandlerError {
    fn from(cause: E) -> Self {
        Self { action: FailureAction::Retry, cause: cause.into() }
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ErrorChain::new(&self.cause()).fmt(f)
    }
}
