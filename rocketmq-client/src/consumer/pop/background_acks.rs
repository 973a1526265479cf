//! Backpressure for background acks. Each retains its message until the broker responds, so their number and
//! size are limited.
//!
//! `delivery.rs` adds each ack, and the `Drop` of its `BackgroundAck` removes it. Receivers wait here for
//! capacity, and a shutdown waits until no ack is left.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct BackgroundAcks {
    /// The total [weight](Self::weight) of the unconfirmed acks.
    bytes: AtomicUsize,
    /// Lets `end` skip the notification while nobody waits. A waiter sets it before checking its condition,
    /// and `end` reads it after updating `bytes`.
    is_watched: AtomicBool,
    ended: Notify,
}

impl BackgroundAcks {
    /// Counts the ack of a message whose body has `len` bytes.
    pub(super) fn begin(&self, len: usize) {
        self.bytes.fetch_add(Self::weight(len), SeqCst);
    }

    pub(super) fn end(&self, len: usize) {
        self.bytes.fetch_sub(Self::weight(len), SeqCst);
        if self.is_watched.load(SeqCst) && self.is_watched.swap(false, SeqCst) {
            self.ended.notify_waiters();
        }
    }

    /// Whether further messages may be handed out.
    pub(super) fn has_room(&self) -> bool {
        self.bytes.load(SeqCst) < MAX_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.load(SeqCst) == 0
    }

    /// Waits until `is_met`, which is checked again whenever an ack completes. Cancel safe.
    pub(super) async fn until(&self, is_met: impl Fn(&Self) -> bool) {
        while !is_met(self) {
            let ended = self.ended.notified();
            self.is_watched.store(true, SeqCst);
            if !is_met(self) {
                ended.await;
            }
        }
    }

    /// Gives small messages a minimum weight, so that one counter enforces both limits.
    fn weight(len: usize) -> usize {
        len.max(MAX_BYTES / MAX_UNCONFIRMED)
    }
}

/// Deliveries stop while this many background acks are unconfirmed, or their bodies total [`MAX_BYTES`].
const MAX_UNCONFIRMED: usize = 4_096;
const MAX_BYTES: usize = 16 << 20;
