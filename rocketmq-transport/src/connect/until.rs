//! Futures with a deadline.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
};

use tokio::time::{Instant, sleep_until};

/// The output of `future`, or `None` if it is pending at `at`. Without an instant there is no limit.
///
/// Expiry is decided by the clock, not by the timer. If two nested calls share an instant, the inner call
/// therefore finishes first, whichever timer woke the task, and its result is not lost.
pub(crate) async fn until<F: Future>(at: Option<Instant>, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut timer = pin!(at.map(sleep_until));
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Some(output));
        }
        if at.is_some_and(|at| at <= Instant::now()) {
            return Poll::Ready(None);
        }
        timer.as_mut().as_pin_mut().map_or(Poll::Pending, |timer| timer.poll(cx).map(|()| None))
    })
    .await
}
