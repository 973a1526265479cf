//! What a connection's tasks have observed: when it was used, what has arrived, and whether writes are stuck.
//!
//! Callers, the reader and the writer record events here without a lock. The timers of the connection and its
//! channel read them to decide whether the connection is idle, silent or stalled. [`Liveness`] has one part
//! for each job, and the parts change independently.
//!
//! Most accesses are `Relaxed`: a timer that reads an old value acts as if the event had come a moment later.
//! Only the results of [`SocketChecks`] are `Release` and `Acquire`, because they promise that everything
//! which the reader has recorded before is visible.

use std::{pin::pin, time::Duration};

use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::core::sync::atomic::{
    AtomicBool, AtomicI32, AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
};

#[derive(Debug)]
pub(crate) struct Liveness {
    pub(crate) usage: Usage,
    pub(crate) reads: Reads,
    pub(crate) writes: Writes,
    pub(crate) checks: SocketChecks,
    pub(crate) peer_version: PeerVersion,
}

impl Liveness {
    pub(crate) fn new(opened: Instant) -> Self {
        let opened = Opened(opened);
        Self {
            usage: Usage::new(opened),
            reads: Reads::new(opened),
            writes: Writes::new(opened),
            checks: SocketChecks::new(opened),
            peer_version: PeerVersion::new(),
        }
    }

    pub(crate) const fn opened(&self) -> Instant {
        self.usage.opened.0
    }

    /// Since when the socket has neither accepted a byte nor delivered a response. `None` unless the writer
    /// is blocked.
    pub(crate) fn write_stalled_since(&self) -> Option<Instant> {
        let blocked_since = self.writes.blocked_since()?;
        // A peer that still responds is working through earlier requests, so it is slow rather than stalled.
        self.reads.last_progress().max(Some(blocked_since))
    }

    /// Whether the socket is full, and may contain one-way requests that were reported as written.
    pub(crate) fn may_buffer_oneway(&self) -> bool {
        self.writes.has_oneway.load(Relaxed) && self.write_stalled_since().is_some()
    }
}

/// When callers last used the connection, and when to shrink it: to release the memory that a burst of
/// requests has left in its buffers.
///
/// ```text
/// shrunk (at first) ──take_shrunk: a use, or an incomplete attempt──▶ not shrunk
///    ▲                                                                    │
///    └─────────────────── begin_shrinking, at shrink_at ──────────────────┘
/// ```
#[derive(Debug)]
pub(crate) struct Usage {
    opened: Opened,
    last_used: Timestamp,
    /// Set when an attempt to shrink begins, so that a use during the attempt clears it again.
    is_shrunk: AtomicBool,
    /// When all memory of a burst was last released.
    last_shrunk: Timestamp,
    /// When the last attempt to release memory was made.
    last_attempt: Timestamp,
}

impl Usage {
    fn new(opened: Opened) -> Self {
        Self {
            opened,
            last_used: Timestamp::default(),
            is_shrunk: AtomicBool::new(true),
            last_shrunk: Timestamp::default(),
            last_attempt: Timestamp::default(),
        }
    }

    pub(crate) fn mark_used(&self, now: Instant) {
        self.last_used.set(self.opened, now);
    }

    pub(crate) fn last_used(&self) -> Instant {
        self.last_used.get(self.opened)
    }

    /// Whether the connection has been unused for longer than `limit`.
    #[inline]
    pub(crate) fn is_idle(&self, now: Instant, limit: Duration) -> bool {
        self.last_used.age(self.opened, now) > limit
    }

    /// Records the start of an attempt to release spare memory.
    pub(crate) fn begin_shrinking(&self, now: Instant) {
        self.is_shrunk.store(true, Relaxed);
        self.last_attempt.set(self.opened, now);
    }

    /// Records that all spare memory has been released.
    pub(crate) fn finish_shrinking(&self, now: Instant) {
        self.last_shrunk.set(self.opened, now);
    }

    /// When to release memory left over from a burst: once the connection has been quiet for a while, or
    /// periodically if it is never quiet.
    pub(crate) fn shrink_at(&self) -> Instant {
        let last_shrunk = self.last_shrunk.get(self.opened);
        let last_attempt = self.last_attempt.get(self.opened);
        // Space the attempts out, because each one scans all pending requests.
        (self.last_used() + QUIET).min(last_shrunk + MAX_RETAINED).max(last_attempt + QUIET)
    }

    pub(crate) fn is_shrunk(&self) -> bool {
        self.is_shrunk.load(Relaxed)
    }

    /// Resets [`is_shrunk`](Self::is_shrunk) and returns its old value.
    #[inline]
    pub(crate) fn take_shrunk(&self) -> bool {
        // Every request calls this, and the load usually saves it the more expensive swap.
        self.is_shrunk.load(Relaxed) && self.is_shrunk.swap(false, Relaxed)
    }
}

/// When the peer last sent something. Each time is unset until its event first occurs.
#[derive(Debug)]
pub(crate) struct Reads {
    opened: Opened,
    /// When any bytes last arrived.
    last_received: OptionalTimestamp,
    last_response: OptionalTimestamp,
    /// When a read last stopped in the middle of a frame.
    last_partial: OptionalTimestamp,
    /// When the link was last congested, meaning that frames had been arriving without a break for some time.
    last_congested: OptionalTimestamp,
}

impl Reads {
    fn new(opened: Opened) -> Self {
        Self {
            opened,
            last_received: OptionalTimestamp::default(),
            last_response: OptionalTimestamp::default(),
            last_partial: OptionalTimestamp::default(),
            last_congested: OptionalTimestamp::default(),
        }
    }

    pub(crate) fn mark_received(&self, now: Instant) {
        self.last_received.set(self.opened, now);
    }

    pub(crate) fn last_received(&self) -> Option<Instant> {
        self.last_received.get(self.opened)
    }

    pub(crate) fn mark_response(&self, now: Instant) {
        self.last_response.set(self.opened, now);
    }

    pub(crate) fn last_response(&self) -> Option<Instant> {
        self.last_response.get(self.opened)
    }

    pub(crate) fn mark_partial(&self, now: Instant) {
        self.last_partial.set(self.opened, now);
    }

    pub(crate) fn mark_congested(&self, now: Instant) {
        self.last_congested.set(self.opened, now);
    }

    pub(crate) fn last_congested(&self) -> Option<Instant> {
        self.last_congested.get(self.opened)
    }

    /// When a response, or a partial frame that may be a response, last arrived.
    pub(crate) fn last_progress(&self) -> Option<Instant> {
        self.last_response().max(self.last_partial.get(self.opened))
    }
}

/// Whether the writer is stuck. Only the writer changes this, so updates cannot race.
///
/// Several frames can count as partly written, because a stream such as TLS may take in more bytes than it
/// reports. They finish in order, and "the frame" here is the first of them.
///
/// The socket and the frame each have two states. A frame stays abandoned while the socket accepts more of
/// it.
///
/// ```text
/// socket:  writable ──mark_blocked────▶ blocked   ──mark_progress────────▶ writable
/// frame:   awaited  ──mark_abandoned──▶ abandoned ──mark_frame_finished──▶ awaited (the next frame)
/// ```
#[derive(Debug)]
pub(crate) struct Writes {
    opened: Opened,
    /// Set while the socket accepts no bytes.
    blocked_since: OptionalTimestamp,
    /// Set while nobody waits for the first partly written frame.
    abandoned_since: OptionalTimestamp,
    /// How many partly written frames expect a response, as of the last blocked write.
    blocked_calls: AtomicU64,
    /// Whether a one-way request was ever written.
    has_oneway: AtomicBool,
    /// Notified when the writer becomes blocked.
    on_blocked: Notify,
}

impl Writes {
    fn new(opened: Opened) -> Self {
        Self {
            opened,
            blocked_since: OptionalTimestamp::default(),
            abandoned_since: OptionalTimestamp::default(),
            blocked_calls: AtomicU64::new(0),
            has_oneway: AtomicBool::new(false),
            on_blocked: Notify::new(),
        }
    }

    /// Records that a write blocked at `now`, with this many `calls` partly written.
    pub(crate) fn mark_blocked(&self, calls: u64, now: Instant) {
        self.blocked_calls.store(calls, Relaxed);
        // A further write without progress continues the same stall, and must not restart its time.
        if !self.blocked_since.is_set() {
            self.blocked_since.set(self.opened, now);
            self.on_blocked.notify_one();
        }
    }

    /// Waits until the writer becomes blocked; an earlier block counts. Cancel safe.
    pub(crate) async fn until_blocked(&self) {
        self.on_blocked.notified().await;
    }

    pub(crate) fn mark_progress(&self) {
        self.blocked_since.clear();
    }

    fn blocked_since(&self) -> Option<Instant> {
        self.blocked_since.get(self.opened)
    }

    /// Records that nobody waits for the first partly written frame, unless that is known already.
    pub(crate) fn mark_abandoned(&self, now: Instant) {
        if !self.abandoned_since.is_set() {
            self.abandoned_since.set(self.opened, now);
        }
    }

    /// Records that the first partly written frame is complete. The next blocked write counts the others
    /// anew.
    pub(crate) fn mark_frame_finished(&self) {
        self.abandoned_since.clear();
        self.blocked_calls.store(0, Relaxed);
    }

    pub(crate) fn abandoned_since(&self) -> Option<Instant> {
        self.abandoned_since.get(self.opened)
    }

    pub(crate) fn blocked_calls(&self) -> u64 {
        self.blocked_calls.load(Relaxed)
    }

    pub(crate) fn mark_oneway_written(&self) {
        self.has_oneway.store(true, Relaxed);
    }
}

/// Requests for the reader to read until the socket is empty. A timer makes one before it acts on a timeout:
/// if this process has stalled, the response may have arrived in time and still be unread.
///
/// A check is pending while `done` is below `requested`. The reader notes `requested`, empties the socket,
/// and then passes the number that it noted to [`finish`](Self::finish).
#[derive(Debug)]
pub(crate) struct SocketChecks {
    opened: Opened,
    /// The number of checks requested so far. Timestamps could not tell them apart, since the clock may not
    /// advance between them.
    requested: AtomicU64,
    on_request: Notify,
    /// How many of those requests the reader has served. Its `Release` publishes the completed requests to
    /// the `Acquire` in [`catch_up`](Self::catch_up).
    done: AtomicU64,
    on_done: Notify,
    /// In nanoseconds since `opened`. Its `Release` publishes the [`Reads`] up to that time. Otherwise a
    /// timer could see the empty socket but not what was read from it, and take the peer for silent.
    last_empty: AtomicU64,
}

impl SocketChecks {
    fn new(opened: Opened) -> Self {
        Self {
            opened,
            requested: AtomicU64::new(0),
            on_request: Notify::new(),
            done: AtomicU64::new(0),
            on_done: Notify::new(),
            last_empty: AtomicU64::new(0),
        }
    }

    /// Waits until the reader has processed what the socket holds now, or has ended. Gives up after
    /// [`MAX_CATCH_UP`], since the reader may not be polled, and the socket may never run empty. Cancel safe.
    pub(crate) async fn catch_up(&self) {
        self.request();
        let requested = self.requested();
        let mut done = pin!(async {
            loop {
                let notified = self.on_done.notified();
                if self.done.load(Acquire) >= requested {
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
    pub(crate) fn request(&self) {
        self.requested.fetch_add(1, Relaxed);
        self.on_request.notify_one();
    }

    /// Waits until a check is requested; an earlier request counts. Cancel safe.
    pub(crate) async fn until_requested(&self) {
        self.on_request.notified().await;
    }

    /// The number of checks requested so far. A check that begins now serves all of them.
    pub(crate) fn requested(&self) -> u64 {
        self.requested.load(Relaxed)
    }

    /// Records that the reader has completed the first `requested` checks.
    pub(crate) fn finish(&self, requested: u64) {
        self.done.store(requested, Release);
        self.on_done.notify_waiters();
    }

    /// Records that the reader has ended, so that no present or future check waits for it.
    pub(crate) fn finish_all(&self) {
        self.finish(u64::MAX);
    }

    pub(crate) fn mark_empty(&self, now: Instant) {
        self.last_empty.store(self.opened.nanos_until(now), Release);
    }

    /// When a check last found the socket empty, or when the connection opened if none has.
    pub(crate) fn last_empty(&self) -> Instant {
        self.opened.after(self.last_empty.load(Acquire))
    }
}

/// The highest version that a response has reported. Only the reader changes it, so updates cannot race.
#[derive(Debug)]
pub(crate) struct PeerVersion(AtomicI32);

impl PeerVersion {
    /// Below every version, so that the first one is higher.
    const UNKNOWN: i32 = -1;

    fn new() -> Self {
        Self(AtomicI32::new(Self::UNKNOWN))
    }

    #[inline]
    pub(crate) fn is_below(&self, version: i32) -> bool {
        version > self.0.load(Relaxed)
    }

    /// Stores `version` unconditionally. The caller checks [`is_below`](Self::is_below) first.
    pub(crate) fn set(&self, version: i32) {
        self.0.store(version, Relaxed);
    }

    /// `None` until a response was received.
    pub(crate) fn get(&self) -> Option<i32> {
        Some(self.0.load(Relaxed)).filter(|version| *version > Self::UNKNOWN)
    }
}

/// When the connection opened. Timestamps count nanoseconds from there, so that they fit into an atomic.
#[derive(Clone, Copy, Debug)]
struct Opened(Instant);

impl Opened {
    #[inline]
    fn nanos_until(self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.0).as_nanos()).unwrap_or(u64::MAX)
    }

    #[inline]
    fn after(self, nanos: u64) -> Instant {
        self.0 + Duration::from_nanos(nanos)
    }
}

/// An atomic `Instant`. At first it is the time at which the connection opened.
#[derive(Debug, Default)]
struct Timestamp(AtomicU64);

impl Timestamp {
    #[inline]
    fn set(&self, opened: Opened, now: Instant) {
        self.0.store(opened.nanos_until(now), Relaxed);
    }

    #[inline]
    fn get(&self, opened: Opened) -> Instant {
        opened.after(self.0.load(Relaxed))
    }

    #[inline]
    fn age(&self, opened: Opened, now: Instant) -> Duration {
        Duration::from_nanos(opened.nanos_until(now).saturating_sub(self.0.load(Relaxed)))
    }
}

/// An atomic `Option<Instant>`. At first it is unset.
#[derive(Debug, Default)]
struct OptionalTimestamp(AtomicU64);

impl OptionalTimestamp {
    const UNSET: u64 = 0;

    #[inline]
    fn set(&self, opened: Opened, now: Instant) {
        // An event at the very instant of opening is recorded a nanosecond late, or it would read as unset.
        self.0.store(opened.nanos_until(now).max(Self::UNSET + 1), Relaxed);
    }

    #[inline]
    fn clear(&self) {
        self.0.store(Self::UNSET, Relaxed);
    }

    #[inline]
    fn is_set(&self) -> bool {
        self.0.load(Relaxed) != Self::UNSET
    }

    #[inline]
    fn get(&self, opened: Opened) -> Option<Instant> {
        let nanos = self.0.load(Relaxed);
        (nanos != Self::UNSET).then(|| opened.after(nanos))
    }
}

/// How long a timer waits for the reader to empty the socket.
pub(super) const MAX_CATCH_UP: Duration = Duration::from_millis(50);
const CATCH_UP_STEPS: u32 = 5;
/// How long nothing is sent before memory is released.
const QUIET: Duration = Duration::from_millis(500);
/// How long a connection that is never quiet retains the memory of a burst.
const MAX_RETAINED: Duration = Duration::from_secs(30);

#[cfg(all(test, rocketmq_loom))]
mod models {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_timer_that_sees_the_empty_socket_sees_what_was_read_from_it() {
        loom::model(|| {
            let liveness = Arc::new(Liveness::new(Instant::now()));
            let now = liveness.opened() + Duration::from_secs(1);
            let of_reader = Arc::clone(&liveness);
            let reader = loom::thread::spawn(move || {
                of_reader.reads.mark_partial(now);
                of_reader.checks.mark_empty(now);
            });
            if liveness.checks.last_empty() == now {
                assert_eq!(liveness.reads.last_progress(), Some(now));
            }
            reader.join().unwrap();
        });
    }
}

#[cfg(all(test, not(rocketmq_loom)))]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_release_of_memory_is_not_repeated_at_each_event() {
        let opened = Instant::now();
        let at = |ms| opened + Duration::from_millis(ms);
        let usage = Usage::new(Opened(opened));
        usage.mark_used(at(100));
        assert_eq!(usage.shrink_at(), at(600));
        usage.begin_shrinking(at(700));
        assert_eq!(usage.shrink_at(), at(1_200), "requests are still pending");
        usage.finish_shrinking(at(1_200));
        usage.mark_used(at(40_000));
        assert_eq!(usage.shrink_at(), at(31_200), "it is never quiet");
    }
}
