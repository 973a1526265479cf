//! The options of a call.

use std::{str::FromStr, time::Duration};

use tokio::time::Instant;

use crate::{
    config::parse::ParseSettingError,
    core::{
        budget::Class,
        deadline::{ExpiryPolicy, RequestDeadline},
        stage::StageClock,
    },
};

/// The options of a call.
///
/// Created from a [`RequestDeadline`], with defaults for everything else.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use std::time::Duration;
/// use rocketmq_transport::{CallOptions, Class, RequestDeadline};
///
/// let mut options = CallOptions::from(RequestDeadline::after(Duration::from_secs(1)));
/// options.class = Class::Control;
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CallOptions {
    /// The latest end of the call, unless `expiry` says otherwise.
    pub deadline: RequestDeadline,
    /// When the call ends without a response. Default: at its deadline.
    pub expiry: ExpiryPolicy,
    /// When the first byte of the frame must have left. A call that has started continues to its deadline. Default: no such limit.
    pub start_by: Option<Instant>,
    /// When [`PendingResponse::until_overdue`](crate::PendingResponse::until_overdue) stops waiting. The request
    /// continues. Default: never.
    pub overdue_at: Option<Instant>,
    /// How long the call may wait for one dial. It then fails with [`NotStarted`](crate::TransportErrorKind::NotStarted), while the dial
    /// continues for other calls. Default [`Duration::MAX`], which means no such limit.
    pub connect_within: Duration,
    /// The class, which selects the limit and the lane. Default data.
    pub class: Class,
    /// What happens if an admission limit is reached. Default refuse.
    pub admission: Admission,
    /// How long the peer was asked to hold the response back. A missing response counts as silence only after that. Default zero.
    pub suspend: Duration,
    /// A clock with the time spent so far, which the call continues. Default: a clock that starts with the call.
    pub clock: Option<StageClock>,
}

impl CallOptions {
    /// The deadline of a request that begins at `now`.
    #[inline]
    pub(crate) fn deadline_from(&self, now: Instant) -> RequestDeadline {
        match self.expiry {
            ExpiryPolicy::AtDeadline => self.deadline,
            ExpiryPolicy::OnSilence => RequestDeadline::from(now, self.deadline.budget()),
        }
    }
}

impl From<RequestDeadline> for CallOptions {
    fn from(deadline: RequestDeadline) -> Self {
        Self {
            deadline,
            expiry: ExpiryPolicy::AtDeadline,
            start_by: None,
            overdue_at: None,
            connect_within: Duration::MAX,
            class: Class::Data,
            admission: Admission::Refuse,
            suspend: Duration::ZERO,
            clock: None,
        }
    }
}

/// What happens if an admission limit is reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    /// The call fails at once.
    #[default]
    Refuse,
    /// The call waits in turn, until its deadline: first come, first served within a class at a peer; classes and peers take turns. What
    /// is left of a limit is reserved for the next call in turn, even if a smaller one would fit.
    Wait,
}

/// Accepts `refuse` or `wait`, in upper or lower case.
impl FromStr for Admission {
    type Err = ParseSettingError;

    fn from_str(text: &str) -> Result<Self, ParseSettingError> {
        ParseSettingError::choose(text, &[("refuse", Self::Refuse), ("wait", Self::Wait)])
    }
}

/// The options of a call in one of three forms: a budget, a deadline, or complete [`CallOptions`].
///
/// A budget becomes a deadline when the call is first polled; [`Duration::MAX`] means never, and zero means already expired. It saves the
/// clock reading of a deadline that is created just before. The conversion should be fast: the clock is not read after it.
#[diagnostic::on_unimplemented(
    note = "pass a `Duration`, a `RequestDeadline` or `CallOptions`; for an `Instant`, use `RequestDeadline::until`"
)]
pub trait IntoCallOptions: Copy + Send + Unpin {
    /// The options of a call that is first polled at `now`.
    fn into_call_options(self, now: Instant) -> CallOptions;
}

impl IntoCallOptions for Duration {
    fn into_call_options(self, now: Instant) -> CallOptions {
        RequestDeadline::from(now, self).into()
    }
}

impl IntoCallOptions for RequestDeadline {
    fn into_call_options(self, _: Instant) -> CallOptions {
        self.into()
    }
}

impl IntoCallOptions for CallOptions {
    fn into_call_options(self, _: Instant) -> CallOptions {
        self
    }
}
