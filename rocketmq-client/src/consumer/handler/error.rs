//! The error with which a handler chooses what becomes of its message.

use std::{
    cell::Cell,
    error::Error,
    fmt::{self, Write as _},
    iter,
    time::Duration,
};

use rocketmq_transport::ErrorChain;

type Cause = Box<dyn Error + Send + Sync>;

/// The failure of a handler of [`run`](crate::MessageConsumer::run), and what becomes of its message, or of all messages of its batch.
///
/// `?` converts any error, an `anyhow::Error` or a text into one with [`FailureAction::Retry`]. `Display` and the log show all causes.
///
/// The choice also counts inside another error, as after `anyhow::bail!` or behind a `tower` layer: the outermost one among the causes that
/// the log shows. Of an error type of your own, the log shows only its `Display`, unless `?` has converted it. `to_string` loses the choice.
///
/// Like `anyhow::Error`, it does not implement [`Error`]. [`into_boxed`](Self::into_boxed) returns an error that does.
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

    /// Converts it to the error type of `tower`, and keeps the choice: `service.map_err(HandlerError::into_boxed)`.
    #[must_use]
    pub fn into_boxed(self) -> Box<dyn Error + Send + Sync> {
        Box::new(Boxed(self))
    }

    /// Tells [`choice_in`] of a choice that the handler has made.
    fn announce(&self) {
        if self.action != FailureAction::Retry && ANNOUNCED.get().is_none() {
            ANNOUNCED.set(Some(self.action));
        }
    }
}

impl<E: Into<Cause>> From<E> for HandlerError {
    fn from(cause: E) -> Self {
        let cause = cause.into();
        Self { action: choice_in_chain(&*cause), cause }
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.announce();
        ErrorChain::new(&self.cause()).fmt(f)
    }
}

/// Stands for the cause of a [`HandlerError`] in a chain of errors.
#[derive(Debug)]
struct Boxed(HandlerError);

impl fmt::Display for Boxed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.announce();
        self.0.cause.fmt(f)
    }
}

impl Error for Boxed {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.cause.source()
    }
}

/// The choice of the first [`HandlerError`] among `error` and its sources.
pub(super) fn choice_in_chain(error: &dyn Error) -> FailureAction {
    let causes = iter::successors(Some(error), |error| (*error).source()).take(MAX_CAUSES);
    causes
        .map(|cause| choice_in(&cause))
        .find(|choice| *choice != FailureAction::Retry)
        .unwrap_or(FailureAction::Retry)
}

/// The choice of the first [`HandlerError`] that is part of the text of `error`.
///
/// It cannot be found by its type: `anyhow` hides it in a private wrapper, and the error of a handler only has to implement `Display`.
/// So the error is formatted, and each `HandlerError` that takes part announces its choice.
pub(super) fn choice_in(error: &dyn fmt::Display) -> FailureAction {
    ANNOUNCED.set(None);
    // An error that fails to format has announced what it could.
    let _ = write!(Discard, "{error:#}");
    ANNOUNCED.take().unwrap_or(FailureAction::Retry)
}

struct Discard;

impl fmt::Write for Discard {
    fn write_str(&mut self, _: &str) -> fmt::Result {
        Ok(())
    }
}

thread_local! {
    static ANNOUNCED: Cell<Option<FailureAction>> = const { Cell::new(None) };
}

/// Ends the search in a chain that has a circle.
const MAX_CAUSES: usize = 64;
