//! A connection's activity timestamps, and socket checks: requests for the reader to drain the socket before
//! a timeout is acted on.

use std::{
    pin::pin,
    sync::atomic::{
        AtomicBool, AtomicI32, AtomicU64,
        Ordering::{Acquire, Relaxed, Release},
    },
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

/// Activity timestamps, in nanoseconds since the connection opened. The values are independent and
/// synchronise no other memory, hence `Relaxed`, except for `checks_done`.
#[derive(Debug)]
pub(crate) struct Liveness {
    opened: Instant,
    last_used: AtomicU64,
    /// 0 until something was received.
    last_received: AtomicU64,
    /// 0 until a response was received.
    last_response: AtomicU64,
    /// When a read last stopped in the middle of a frame, or 0 if none has.
    last_partial: AtomicU64,
    /// When the link was last congested, meaning that frames had been arriving without a break for some time.
    /// 0 if it never was.
    last_congested: AtomicU64,
    /// When the writer became blocked on the socket, or 0 if it is not blocked.
    blocked_since: AtomicU64,
    /// When the writer found that nobody waits for the frame that it is writing, or 0 if somebody does.
    abandoned_since: AtomicU64,
    /// How many partly written frames expect a response, as of the last blocked write.
    blocked_calls: AtomicU64,
    /// Whether a one-way request was written.
    has_oneway: AtomicBool,
    /// Notified when the writer becomes blocked.
    blocked: Notify,
    /// The highest version of a response. Negative until one was received.
    peer_version: AtomicI32,
    /// When the reader last found the socket empty on request.
    last_empty: AtomicU64,
    check: Notify,
    /// The number of checks requested so far. Timestamps could not tell them apart, since the clock may not
    /// advance between them.
    checks_requested: AtomicU64,
    /// How many of those requests the reader has served. Its `Release` publishes the completed requests to
    /// the `Acquire` in [`catch_up`](Self::catch_up).
    checks_done: AtomicU64,
    check_done: Notify,
    /// Whether the memory of the last burst was released, and the connection not used since.
    is_shrunk: AtomicBool,
    /// When all memory of a burst was last released.
    last_shrunk: AtomicU64,
    /// When the last attempt to release memory was made.
    last_attempt: AtomicU64,
}

impl Liveness {
    pub(crate) fn new(opened: Instant) -> Self {
        Self {
            opened,
            last_used: AtomicU64::new(0),
            last_received: AtomicU64::new(0),
            last_response: AtomicU64::new(0),
            last_partial: AtomicU64::new(0),
            last_congested: AtomicU64::new(0),
            blocked_since: AtomicU64::new(0),
            abandoned_since: AtomicU64::new(0),
            blocked_calls: AtomicU64::new(0),
            has_oneway: AtomicBool::new(false),
            blocked: Notify::new(),
            peer_version: AtomicI32::new(-1),
            last_empty: AtomicU64::new(0),
            check: Notify::new(),
            checks_requested: AtomicU64::new(0),
            checks_done: AtomicU64::new(0),
            check_done: Notify::new(),
            is_shrunk: AtomicBool::new(true),
            last_shrunk: AtomicU64::new(0),
            last_attempt: AtomicU64::new(0),
        }
    }

    pub(crate) const fn opened(&self) -> Instant {
        self.opened
    }

    pub(crate) fn mark_used(&self, now: Instant) {
        self.last_used.store(self.since_opened(now), Relaxed);
    }

    pub(crate) fn last_used(&self) -> Instant {
        self.opened + Duration::from_nanos(self.last_used.load(Relaxed))
    }

    /// Whether the connection has been unused for longer than `limit`.
    #[inline]
    pub(crate) fn is_idle(&self, now: Instant, limit: Duration) -> bool {
        let unused = self.since_opened(now).saturating_sub(self.last_used.load(Relaxed));
        Duration::from_nanos(unused) > limit
    }

    /// Records the start of an attempt to release spare memory.
    pub(crate) fn begin_shrinking(&self, now: Instant) {
        self.is_shrunk.store(true, Relaxed);
        self.last_attempt.store(self.since_opened(now), Relaxed);
    }

    /// Records that all spare memory has been released.
    pub(crate) fn finish_shrinking(&self, now: Instant) {
        self.last_shrunk.store(self.since_opened(now), Relaxed);
    }

    /// When to release memory left over from a burst: once the connection has been quiet for a while, or
    /// periodically if it is never quiet.
    pub(crate) fn shrink_at(&self) -> Instant {
        let [last_shrunk, last_attempt] = [&self.last_shrunk, &self.last_attempt]
            .map(|value| self.opened + Duration::from_nanos(value.load(Relaxed)));
        // Space the attempts out, because each one scans all pending requests.
        (self.last_used() + QUIET).min(last_shrunk + MAX_RETAINED).max(last_attempt + QUIET)
    }

    pub(crate) fn is_shrunk(&self) -> bool {
        self.is_shrunk.load(Relaxed)
    }

    /// Resets [`is_shrunk`](Self::is_shrunk) and returns its old value.
    #[inline]
    pub(crate) fn take_shrunk(&self) -> bool {
        self.is_shrunk.load(Relaxed) && self.is_shrunk.swap(false, Relaxed)
    }

    pub(crate) fn mark_received(&self, now: Instant) {
        self.last_received.store(self.since_opened(now).max(1), Relaxed);
    }

    pub(crate) fn last_received(&self) -> Option<Instant> {
        self.instant(self.last_received.load(Relaxed))
    }

    pub(crate) fn mark_response(&self, now: Instant) {
        self.last_response.store(self.since_opened(now).max(1), Relaxed);
    }

    pub(crate) fn last_response(&self) -> Option<Instant> {
        self.instant(self.last_response.load(Relaxed))
    }

    pub(crate) fn mark_partial(&self, now: Instant) {
        self.last_partial.store(self.since_opened(now).max(1), Relaxed);
    }

    pub(crate) fn mark_congested(&self, now: Instant) {
        self.last_congested.store(self.since_opened(now).max(1), Relaxed);
    }

    pub(crate) fn last_congested(&self) -> Option<Instant> {
        self.instant(self.last_congested.load(Relaxed))
    }

    /// When a response, or a partial frame that may be a response, last arrived.
    pub(crate) fn last_progress(&self) -> Option<Instant> {
        self.last_response().max(self.instant(self.last_partial.load(Relaxed)))
    }

    /// Records that a write blocked at `now`, with this many `calls` partly written. Only the writer calls
    /// this, so updates cannot race.
    pub(crate) fn mark_write_blocked(&self, calls: u64, now: Instant) {
        self.blocked_calls.store(calls, Relaxed);
        if self.blocked_since.load(Relaxed) == 0 {
            self.blocked_since.store(self.since_opened(now).max(1), Relaxed);
            self.blocked.notify_one();
        }
    }

    /// Waits until the writer becomes blocked; an earlier block counts. Cancel safe.
    pub(crate) async fn write_blocked(&self) {
        self.blocked.notified().await;
    }

    pub(crate) fn mark_write_progress(&self) {
        self.blocked_since.store(0, Relaxed);
    }

    /// Since when the socket has neither accepted a byte nor delivered a response. `None` unless the writer
    /// is blocked.
    pub(crate) fn write_stalled_since(&self) -> Option<Instant> {
        let blocked_since = self.instant(self.blocked_since.load(Relaxed))?;
        self.last_progress().max(Some(blocked_since))
    }

    /// Records that nobody waits for the partly written frame. Only the writer calls this.
    pub(crate) fn mark_write_abandoned(&self, now: Instant) {
        if self.abandoned_since.load(Relaxed) == 0 {
            self.abandoned_since.store(self.since_opened(now).max(1), Relaxed);
        }
    }

    /// Records that the partly written frame is complete.
    pub(crate) fn mark_frame_finished(&self) {
        self.abandoned_since.store(0, Relaxed);
        self.blocked_calls.store(0, Relaxed);
    }

    pub(crate) fn write_abandoned_since(&self) -> Option<Instant> {
        self.instant(self.abandoned_since.load(Relaxed))
    }

    pub(crate) fn blocked_calls(&self) -> u64 {
        self.blocked_calls.load(Relaxed)
    }

    pub(crate) fn mark_oneway_written(&self) {
        self.has_oneway.store(true, Relaxed);
    }

    /// Whether the socket is full, and may hold one-way requests that were reported as written.
    pub(crate) fn may_hold_oneway(&self) -> bool {
        self.has_oneway.load(Relaxed) && self.write_stalled_since().is_some()
    }

    /// Whether `version` is higher than the one that is recorded.
    #[inline]
    pub(crate) fn is_higher_version(&self, version: i32) -> bool {
        version > self.peer_version.load(Relaxed)
    }

    /// Only the reader calls this, so updates cannot race.
    pub(crate) fn set_version(&self, version: i32) {
        self.peer_version.store(version, Relaxed);
    }

    pub(crate) fn peer_version(&self) -> Option<i32> {
        Some(self.peer_version.load(Relaxed)).filter(|version| *version >= 0)
    }

    /// Waits until the reader has processed what the socket holds now, or has ended. Gives up after
    /// [`MAX_CATCH_UP`], since the reader may not be polled, and the socket may never run empty. Cancel safe.
    pub(crate) async fn catch_up(&self) {
        self.request_socket_check();
        let requested = self.checks_requested();
        let mut done = pin!(async {
            loop {
                let notified = self.check_done.notified();
                if self.checks_done.load(Acquire) >= requested {
                    return;
                }
                notified.await;
            }
        });
        // Wait in steps, so that another runtime stall cannot use up the reader's time.
        for _ in 0..CATCH_UP_STEPS {
            if timeout(MAX_CATCH_UP / CATCH_UP_STEPS, &mut done).await.is_ok() {
                return;
            }
        }
    }

    /// Asks the reader to read until the socket is empty.
    pub(crate) fn request_socket_check(&self) {
        self.checks_requested.fetch_add(1, Relaxed);
        self.check.notify_one();
    }

    /// Waits until a check is requested; an earlier request counts. Cancel safe.
    pub(crate) async fn socket_check_requested(&self) {
        self.check.notified().await;
    }

    /// The number of checks requested so far. A check that begins now serves all of them.
    pub(crate) fn checks_requested(&self) -> u64 {
        self.checks_requested.load(Relaxed)
    }

    /// Records that the reader has completed the first `requested` checks.
    pub(crate) fn finish_checks(&self, requested: u64) {
        self.checks_done.store(requested, Release);
        self.check_done.notify_waiters();
    }

    pub(crate) fn mark_empty(&self, now: Instant) {
        self.last_empty.store(self.since_opened(now), Relaxed);
    }

    /// When a check last found the socket empty, or when the connection opened if none has.
    pub(crate) fn last_empty(&self) -> Instant {
        self.opened + Duration::from_nanos(self.last_empty.load(Relaxed))
    }

    /// Converts a stored timestamp, where 0 means unset.
    fn instant(&self, nanos: u64) -> Option<Instant> {
        (nanos != 0).then(|| self.opened + Duration::from_nanos(nanos))
    }

    #[inline]
    fn since_opened(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.opened).as_nanos()).unwrap_or(u64::MAX)
    }
}

/// How long a timer waits for the reader to empty the socket.
pub(super) const MAX_CATCH_UP: Duration = Duration::from_millis(50);
const CATCH_UP_STEPS: u32 = 5;
/// How long nothing is sent before memory is released.
const QUIET: Duration = Duration::from_millis(500);
/// How long a connection that is never quiet retains the memory of a burst.
const MAX_RETAINED: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_release_of_memory_is_not_repeated_at_each_event() {
        let opened = Instant::now();
        let at = |ms| opened + Duration::from_millis(ms);
        let liveness = Liveness::new(opened);
        liveness.mark_used(at(100));
        assert_eq!(liveness.shrink_at(), at(600));
        liveness.begin_shrinking(at(700));
        assert_eq!(liveness.shrink_at(), at(1_200), "requests are still pending");
        liveness.finish_shrinking(at(1_200));
        liveness.mark_used(at(40_000));
        assert_eq!(liveness.shrink_at(), at(31_200), "it is never quiet");
    }
}
