//! The error with which a handler chooses what becomes of its message.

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

/// The failure of a handler of [`run`](crate::MessageConsumer::run), and what becomes of its message.
///
/// A batch that fails is [narrowed down](crate::MessageConsumer::run_batches) to its bad messages. A handler that knows them saves those calls
/// with [`for_messages`](Self::for_messages).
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
    choice: Choice,
    cause: Cause,
}

/// What a handler has decided.
#[derive(Clone, Debug)]
pub(crate) struct Choice {
    pub(crate) action: FailureAction,
    /// The messages of a batch that have failed, if the handler has named them. Ordered by their index, and not empty.
    pub(crate) named: Option<Arc<[NamedFailure]>>,
}

#[derive(Debug)]
pub(crate) struct NamedFailure {
    pub(crate) index: usize,
    pub(crate) action: FailureAction,
    pub(crate) reason: String,
}

impl Choice {
    /// The choice of an ordinary error, which knows nothing of consumers.
    pub(crate) const NONE: Self = Self::of(FailureAction::Retry);

    pub(crate) const fn of(action: FailureAction) -> Self {
        Self { action, named: None }
    }

    fn is_made(&self) -> bool {
        self.action != FailureAction::Retry || self.named.is_some()
    }
}

/// What becomes of a message whose handler has failed.
///
/// In the [last attempt](crate::PopConsumerBuilder::max_attempts), each of them makes a dead letter. The delays of a group consumer are those of
/// [`GroupDelivery::retry`](crate::GroupDelivery::retry) and [`retry_after`](crate::GroupDelivery::retry_after).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureAction {
    /// It is delivered again after the consumer's [retry delay](crate::PopConsumerBuilder::retry_delays).
    Retry,
    /// It is delivered again after this time. The time is at most 2 hours, or 3 days in a `PopConsumer`.
    RetryAfter(Duration),
    /// It is moved to the dead letters now, as by [`Delivery::dead_letter`](crate::Delivery::dead_letter).
    DeadLetter,
}

impl HandlerError {
    /// Asks for another delivery after `delay`: [`FailureAction::RetryAfter`].
    pub fn retry_after(delay: Duration, cause: impl Into<Cause>) -> Self {
        Self { choice: Choice::of(FailureAction::RetryAfter(delay)), cause: cause.into() }
    }

    /// Gives up a message that no later attempt could process: [`FailureAction::DeadLetter`].
    pub fn dead_letter(cause: impl Into<Cause>) -> Self {
        Self { choice: Choice::of(FailureAction::DeadLetter), cause: cause.into() }
    }

    /// The result of a batch in which only some messages have failed: each is named by its index in the batch, with an error of its own.
    /// **All others count as processed.** Without any failure it is `Ok`.
    ///
    /// An ordered consumer delivers everything after the first failed message again, so its handler should stop there.
    ///
    /// # Errors
    ///
    /// If there is a failure. Cause and action are those of the first one. If an index lies outside the batch, all of it has failed.
    ///
    /// # Examples
    ///
    /// ```
    /// use rocketmq_client::{HandlerError, ReceivedMessage};
    ///
    /// # async fn store(_: &[String]) -> std::io::Result<()> { Ok(()) }
    /// async fn import(batch: Vec<ReceivedMessage>) -> Result<(), HandlerError> {
    ///     let (mut rows, mut failures) = (Vec::new(), Vec::new());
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

    /// What the handler has chosen.
    #[must_use]
    pub const fn action(&self) -> FailureAction {
        self.choice.action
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

    pub(super) const fn choice(&self) -> &Choice {
        &self.choice
    }

    /// Tells [`choice_in`] of a choice that the handler has made.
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
pub(super) fn choice_in_chain(error: &dyn Error) -> Choice {
    let causes = iter::successors(Some(error), |error| (*error).source()).take(MAX_CAUSES);
    causes.map(|cause| choice_in(&cause)).find(Choice::is_made).unwrap_or(Choice::NONE)
}

/// The choice of the first [`HandlerError`] that is part of the text of `error`.
///
/// The `HandlerError` cannot be found by its type: `anyhow` hides it in a private wrapper, and the error of a handler only has to implement `Display`.
/// So the error is formatted, and each `HandlerError` that takes part announces its choice.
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

/// Ends the search in a chain that has a circle.
const MAX_CAUSES: usize = 64;
