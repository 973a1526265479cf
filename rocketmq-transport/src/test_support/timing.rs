//! Waiting in tests.

use std::{
    cell::Cell,
    future::Future,
    mem, thread,
    time::{Duration, Instant},
};

use tokio::{
    runtime::{self, Handle},
    sync::mpsc,
    task::spawn_blocking,
    time::{advance, pause, timeout},
};

/// Yields until all tasks in the current runtime are idle, without advancing the clock.
///
/// Requires the `test-support` feature.
///
/// This requires a current-thread runtime, and tasks that wait for each other and not for sockets.
///
/// # Cancel safety
///
/// Cancel safe.
pub async fn settle() {
    for _ in 0..SETTLE_YIELDS {
        tokio::task::yield_now().await;
    }
}

/// Makes the current runtime's clock follow real time, but advance by at most 10 ms between two socket polls.
///
/// This workspace's socket tests use it so that time in which the process is not scheduled does not count
/// against their timeouts. Further calls have no effect.
///
/// Requires the `test-support` feature.
///
/// The clock counts as paused, so a test can skip a wait with [`advance`]. It occupies a blocking thread
/// until the runtime ends.
///
/// # Panics
///
/// Outside of a current-thread runtime, or if the test has paused the clock itself.
#[doc(hidden)]
pub fn steady_clock() {
    thread_local!(static STEADY: Cell<Option<runtime::Id>> = const { Cell::new(None) });
    let current = Some(Handle::current().id());
    if STEADY.replace(current) == current {
        return;
    }
    pause();
    let (tick, mut ticks) = mpsc::channel(1);
    // While a blocking task runs, tokio does not move a paused clock to the next timer.
    spawn_blocking(move || {
        while tick.blocking_send(()).is_ok() {
            thread::sleep(TICK);
        }
    });
    tokio::spawn(async move {
        let mut now = Instant::now();
        while ticks.recv().await.is_some() {
            let before = mem::replace(&mut now, Instant::now());
            advance((now - before).min(MAX_STEP)).await;
        }
    });
}

/// Waits for `future` and panics after [`MAX_WAIT`], so that a test does not hang. `what` is for the panic
/// message.
pub(super) async fn with_time_limit<T>(what: &str, future: impl Future<Output = T>) -> T {
    match timeout(MAX_WAIT, future).await {
        Ok(output) => output,
        Err(_) => panic!("waited {} s for {what}, and nothing came", MAX_WAIT.as_secs()),
    }
}

/// Longer than every default timeout of a transport.
const MAX_WAIT: Duration = Duration::from_mins(10);
/// Each yield polls every woken task once. More than the longest chain of wake-ups in a transport.
const SETTLE_YIELDS: usize = 128;
/// The usual step of a steady clock.
const TICK: Duration = Duration::from_millis(2);
/// The longest step. A one-second timeout therefore lasts for at least a hundred socket polls.
const MAX_STEP: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_steady_clock_skips_a_stall_and_does_not_run_ahead() {
        let real = Instant::now();
        steady_clock();
        steady_clock();
        let steady = tokio::time::Instant::now();
        tokio::time::sleep(TICK).await;
        thread::sleep(20 * MAX_STEP);
        tokio::time::sleep(TICK).await;
        assert!(steady.elapsed() < 10 * MAX_STEP, "{:?}", steady.elapsed());
        tokio::time::sleep(30 * MAX_STEP).await;
        assert!(steady.elapsed() <= real.elapsed());
    }
}
