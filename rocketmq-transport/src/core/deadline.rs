//! The deadline of a request.

use std::time::Duration;

use tokio::time::{Instant, error::Elapsed, timeout_at};

/// A request's deadline: a monotonic instant, together with the timeout (the budget) from which it was
/// computed.
///
/// It is created once, where a request enters the library, and passed by value through every stage. It can be
/// [capped](Self::capped), but never extended. A budget of [`Duration::MAX`], or one beyond the range of the
/// clock, means never; a budget of zero means already expired.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use std::time::Duration;
/// use rocketmq_transport::RequestDeadline;
///
/// let deadline = RequestDeadline::after(Duration::from_secs(3));
/// assert!(deadline.capped(Duration::from_secs(1)).at() < deadline.at());
/// assert_eq!(deadline.capped(Duration::from_secs(9)), deadline);
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestDeadline {
    at: Option<Instant>,
    budget: Duration,
}

/// When a call stops waiting for its response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExpiryPolicy {
    /// The call times out at its deadline.
    #[default]
    AtDeadline,
    /// The call times out only once its response can no longer be in transit. Use this for background work,
    /// where a retry would only add load.
    ///
    /// Only the deadline's [budget](RequestDeadline::budget) matters, and it restarts for each call. The
    /// request must start within the budget, and the peer then gets the full budget again, counted from the
    /// request's last byte. After that, the call keeps waiting while its connection delivers responses. How
    /// long depends on the newest request to which the peer has responded:
    ///
    /// - If that request is older than this call, the call times out when no response data has arrived for
    ///   the budget minus [`suspend`](crate::CallOptions::suspend).
    /// - If it was made during this call's budget, the call times out when no response data has arrived for
    ///   [`min_silence`](crate::TransportConfig::min_silence).
    /// - If it was made after this call's budget ran out, the call times out within a tenth of the budget.
    ///
    /// The error kind is [`DeadlineExpired`](crate::TransportErrorKind::DeadlineExpired). A long poll gets up
    /// to twice the budget if responses have saturated the link in the meantime, because the peer may have
    /// read it late. A partly written request times out once the write has stalled for twice the budget.
    OnSilence,
}

impl RequestDeadline {
    /// Creates a deadline `budget` from now.
    #[must_use]
    pub fn after(budget: Duration) -> Self {
        Self::from(Instant::now(), budget)
    }

    /// Creates a deadline at `instant`, which can be a tokio or standard library `Instant`.
    ///
    /// Its [budget](Self::budget) is the time that is left now. An instant in the past gives a deadline that
    /// has expired.
    #[must_use]
    #[doc(alias("from_instant", "timeout_at"))]
    pub fn until(instant: impl Into<Instant>) -> Self {
        let at = instant.into();
        Self { at: Some(at), budget: at.saturating_duration_since(Instant::now()) }
    }

    /// Creates a deadline `budget` after `start`, for callers that have just read the clock.
    #[must_use]
    #[inline]
    pub fn from(start: Instant, budget: Duration) -> Self {
        let at = if budget == Duration::MAX { None } else { start.checked_add(budget) };
        Self { at, budget }
    }

    /// Creates a deadline that never expires.
    #[must_use]
    pub const fn never() -> Self {
        Self { at: None, budget: Duration::MAX }
    }

    /// When the deadline expires, or `None` if it never does.
    #[must_use]
    #[inline]
    pub const fn at(&self) -> Option<Instant> {
        self.at
    }

    /// The budget that the deadline was created from. Capping does not change it.
    #[must_use]
    pub const fn budget(&self) -> Duration {
        self.budget
    }

    /// Whether the deadline has passed at `now`.
    #[must_use]
    #[inline]
    pub fn is_expired(&self, now: Instant) -> bool {
        self.at.is_some_and(|at| at <= now)
    }

    /// The time left at `now`: zero once expired, [`Duration::MAX`] for never.
    #[must_use]
    pub fn remaining(&self, now: Instant) -> Duration {
        self.at.map_or(Duration::MAX, |at| at.saturating_duration_since(now))
    }

    /// The earlier of this deadline and `limit` from now.
    #[must_use]
    pub fn capped(self, limit: Duration) -> Self {
        match Self::after(limit).at {
            Some(limit) => self.capped_at(limit),
            None => self,
        }
    }

    /// The earlier of this deadline and `limit`.
    #[must_use]
    pub fn capped_at(self, limit: Instant) -> Self {
        Self { at: Some(self.at.map_or(limit, |at| at.min(limit))), budget: self.budget }
    }

    /// Awaits `future` until this deadline, so that an application can put its own steps under the deadline
    /// of a request. A future that is ready at once succeeds even after the deadline.
    ///
    /// Pass the deadline itself to a request. Under this method, its error could not report the stage and the
    /// certainty.
    ///
    /// # Errors
    ///
    /// Fails if the deadline passes first. `future` is then dropped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe if `future` is.
    ///
    /// # Panics
    ///
    /// Panics if the deadline can expire and the runtime has no timer.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use rocketmq_transport::RequestDeadline;
    ///
    /// # async fn load_order() -> u32 { 17 }
    /// let deadline = RequestDeadline::after(Duration::from_secs(3));
    /// let order = deadline.timeout(load_order()).await?;
    /// // A request with `deadline` gets the time that is left.
    /// # Ok(()) }
    /// ```
    pub async fn timeout<F: IntoFuture>(self, future: F) -> Result<F::Output, Elapsed> {
        match self.at {
            Some(at) => timeout_at(at, future).await,
            None => Ok(future.await),
        }
    }

    /// The earlier of this deadline and `limit`, if there is one.
    pub(crate) fn capped_by(self, limit: Option<Instant>) -> Self {
        limit.map_or(self, |limit| self.capped_at(limit))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_largest_duration_never_expires_and_zero_is_expired_at_once() {
        let now = Instant::now();
        let never = RequestDeadline::from(now, Duration::MAX);
        assert_eq!(never, RequestDeadline::never());
        assert!(!never.is_expired(now + Duration::from_secs(1 << 32)));
        assert_eq!(never.remaining(now), Duration::MAX);
        let expired = RequestDeadline::from(now, Duration::ZERO);
        assert!(expired.is_expired(now));
        assert_eq!(expired.remaining(now), Duration::ZERO);
    }

    #[test]
    fn a_duration_beyond_the_range_of_the_clock_never_expires() {
        let beyond = RequestDeadline::from(Instant::now(), Duration::from_secs(u64::MAX));
        assert_eq!(beyond.at(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deadline_at_an_instant_has_the_remaining_time_as_its_budget() {
        let budget = Duration::from_secs(3);
        let at = Instant::now() + budget;
        assert_eq!(RequestDeadline::until(at), RequestDeadline::after(budget));
        assert_eq!(RequestDeadline::until(at.into_std()), RequestDeadline::after(budget));
        tokio::time::advance(2 * budget).await;
        let passed = RequestDeadline::until(at);
        assert_eq!((passed.at(), passed.budget()), (Some(at), Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn the_steps_of_an_application_share_one_deadline() {
        let began = Instant::now();
        let step = || tokio::time::sleep(Duration::from_secs(2));
        let deadline = RequestDeadline::after(Duration::from_secs(3));
        deadline.timeout(step()).await.unwrap();
        deadline.timeout(step()).await.unwrap_err();
        assert_eq!(began.elapsed(), deadline.budget());
        assert_eq!(deadline.timeout(async { 17 }).await, Ok(17));
        RequestDeadline::never().timeout(step()).await.unwrap();
    }

    proptest! {
        #[test]
        fn capping_shortens_a_deadline_and_leaves_its_copies_unchanged(budget in 0u64..1 << 40, limit in 0u64..1 << 40) {
            let start = Instant::now();
            let deadline = RequestDeadline::from(start, Duration::from_nanos(budget));
            let copy = deadline;
            let capped = copy.capped_at(start + Duration::from_nanos(limit));
            prop_assert_eq!(deadline, RequestDeadline::from(start, Duration::from_nanos(budget)));
            prop_assert_eq!(capped.at(), Some(start + Duration::from_nanos(budget.min(limit))));
            prop_assert_eq!(capped.budget(), deadline.budget());
        }
    }
}
