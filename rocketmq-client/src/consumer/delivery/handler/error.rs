//! [`HandlerError`], with which a handler chooses what happens to a failed message.

use std::{
    cell::Cell,
    error::Error,
    fmt::{self, Write as _},
    iter,
    sync::Arc,
    time::Duration,
};

use rocketmq_transport::ErrorChain;

type Cause = Box<dyn Error + Send + Sync>;

/// An error returned by a [`run`](crate::MessageConsumer::run) handler, with the [`FailureAction`] to take
/// for the message.
///
/// A failed batch is [bisected](crate::MessageConsumer::run_batches) to find its bad messages. A handler that
/// knows which messages failed can avoid these extra calls with [`for_messages`](Self::for_messages).
///
/// `?` converts any error, `anyhow::Error` or string into a `HandlerError` with [`FailureAction::Retry`].
/// `Display` and the log show all causes.
///
/// The action also applies when the `HandlerError` is wrapped in another error, for example by
/// `anyhow::bail!` or a `tower` layer. The outermost action among the logged causes wins. For your own error
/// type, only the `Display` output is logged and searched, unless `?` has converted it to a `HandlerError`.
/// Converting with `to_string` loses the action.
///
/// Like `anyhow::Error`, it does not implement [`Error`]. [`into_boxed`](Self::into_boxed) returns an error
/// that does.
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
///         return Err(HandlerError::retry_after(Duration::from_mins(10), "the account is empty"));
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug)]
#[doc(alias = "nack")]
pub struct HandlerError {
    choice: Choice,
    cause: Cause,
}

/// What a handler has decided.
#[derive(Clone, Debug)]
pub(crate) struct Choice {
    pub(crate) action: FailureAction,
    /// The messages of a batch that have failed, if the handler has named them. Ordered by their index, and
    /// not empty.
    pub(crate) named: Option<Arc<[NamedFailure]>>,
}

#[derive(Debug)]
pub(crate) struct NamedFailure {
    pub(crate) index: usize,
    pub(crate) action: FailureAction,
    pub(crate) reason: String,
}

impl Choice {
    /// The default for an ordinary error, which chooses no action.
    pub(crate) const NONE: Self = Self::of(FailureAction::Retry);

    pub(crate) const fn of(action: FailureAction) -> Self {
        Self { action, named: None }
    }

    fn is_made(&self) -> bool {
        self.action != FailureAction::Retry || self.named.is_some()
    }
}

/// What happens to a message whose handler has failed.
///
/// On the [last attempt](crate::GroupConsumerBuilder::max_attempts), every action moves the message to the
/// dead-letter queue. For the delays of a `GroupConsumer`, see
/// [`GroupDelivery::retry`](crate::GroupDelivery::retry) and
/// [`retry_after`](crate::GroupDelivery::retry_after).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureAction {
    /// Redeliver the message after the consumer's [retry delay](crate::GroupConsumerBuilder::retry_delays).
    Retry,
    /// Redeliver the message after this delay, which is capped at 2 hours, or at 3 days in a `PopConsumer`.
    RetryAfter(Duration),
    /// Move the message to the dead-letter queue now, like
    /// [`GroupDelivery::dead_letter`](crate::GroupDelivery::dead_letter).
    DeadLetter,
}

impl HandlerError {
    /// Creates an error that requests a redelivery after `delay`. See [`FailureAction::RetryAfter`].
    pub fn retry_after(delay: Duration, cause: impl Into<Cause>) -> Self {
        Self { choice: Choice::of(FailureAction::RetryAfter(delay)), cause: cause.into() }
    }

    /// Creates an error for a message that no retry could process. See [`FailureAction::DeadLetter`].
    pub fn dead_letter(cause: impl Into<Cause>) -> Self {
        Self { choice: Choice::of(FailureAction::DeadLetter), cause: cause.into() }
    }

    /// Builds the result of a partially failed batch from the index and error of each failed message. **All
    /// other messages count as processed.** Returns `Ok` if `failures` is empty.
    ///
    /// An ordered consumer delivers everything after the first failed message again, so its handler should
    /// stop there.
    ///
    /// # Errors
    ///
    /// Returns an error if there is any failure, with the cause and action of the lowest index. If an index
    /// is out of range, the whole batch counts as failed.
    ///
    /// # Examples
    ///
    /// ```
    /// use rocketmq_client::{HandlerError, ReceivedMessage};
    ///
    /// # async fn store(_: &[String]) -> std::io::Result<()> { Ok(()) }
    /// async fn import(batch: Vec<ReceivedMessage>) -> Result<(), HandlerError> {
    ///     let mut rows = Vec::new();
    ///     let mut failures = Vec::new();
    ///     for (index, message) in batch.iter().enumerate() {
    ///         match str::from_utf8(message.body()) {
    ///             Ok(row) => rows.push(row.to_owned()),
    ///             Err(error) => failures.push((index, HandlerError::dead_letter(error))),
    ///         }
    ///     }
    ///     store(&rows).await?;
    ///     HandlerError::for_messages(failures)
    /// }
    /// ```
    #[doc(alias("ackIndex", "partial", "batchItemFailures"))]
    pub fn for_messages(failures: impl IntoIterator<Item = (usize, Self)>) -> Result<(), Self> {
        let mut failures = Vec::from_iter(failures);
        failures.sort_by_key(|(index, _)| *index);
        let named = failures.iter().map(|(index, error)| NamedFailure {
            index: *index,
            action: error.action(),
            reason: ErrorChain::new(&error.cause()).to_string(),
        });
        let named = Some(named.collect());
        let Some((_, Self { choice, cause })) = failures.into_iter().next() else { return Ok(()) };
        Err(Self { choice: Choice { named, ..choice }, cause })
    }

    /// Returns the action that the handler chose.
    #[must_use]
    pub const fn action(&self) -> FailureAction {
        self.choice.action
    }

    /// Returns the underlying application error.
    #[must_use]
    pub fn cause(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.cause
    }

    /// Converts this error to `tower`'s boxed error type, preserving the action:
    /// `service.map_err(HandlerError::into_boxed)`.
    #[must_use]
    pub fn into_boxed(self) -> Box<dyn Error + Send + Sync> {
        Box::new(Boxed(self))
    }

    pub(super) const fn choice(&self) -> &Choice {
        &self.choice
    }

    /// Passes the handler's choice to [`choice_in`] through a thread-local. The first choice wins.
    fn announce(&self) {
        if self.choice.is_made() {
            ANNOUNCED.set(ANNOUNCED.take().or_else(|| Some(self.choice.clone())));
        }
    }
}

impl<E: Into<Cause>> From<E> for HandlerError {
    fn from(cause: E) -> Self {
        let cause = cause.into();
        Self { choice: choice_in_chain(&*cause), cause }
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.announce();
        ErrorChain::new(&self.cause()).fmt(f)
    }
}

/// Represents a [`HandlerError`] in an error chain, where it behaves like its cause.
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
pub(super) fn choice_in_chain(error: &dyn Error) -> Choice {
    let causes = iter::successors(Some(error), |error| (*error).source()).take(MAX_CAUSES);
    causes.map(|cause| choice_in(&cause)).find(Choice::is_made).unwrap_or(Choice::NONE)
}

/// The choice of the first [`HandlerError`] that is part of the text of `error`.
///
/// The `HandlerError` cannot be found by its type: `anyhow` hides it in a private wrapper, and the error of a
/// handler only has to implement `Display`. So the error is formatted, and each `HandlerError` that takes
/// part announces its choice.
pub(super) fn choice_in(error: &dyn fmt::Display) -> Choice {
    ANNOUNCED.set(None);
    // An error that fails to format has announced what it could.
    let _ = write!(Discard, "{error:#}");
    ANNOUNCED.take().unwrap_or(Choice::NONE)
}

struct Discard;

impl fmt::Write for Discard {
    fn write_str(&mut self, _: &str) -> fmt::Result {
        Ok(())
    }
}

thread_local! {
    static ANNOUNCED: Cell<Option<Choice>> = const { Cell::new(None) };
}

/// Bounds the search, in case an error chain is cyclic.
const MAX_CAUSES: usize = 64;
