//! The send windows of `submit`, which keep it from accepting more than the brokers can store within the
//! timeout, and how callers wait for them.
//!
//! The *link window* limits all of a producer's submitted bytes. A topic whose brokers are down or slow can
//! fill it, so there is a small *reserve* beside it for topics with little in flight. A window for each topic
//! would overload a slow link. A queue with keyed messages has only one request in flight, so it may be far
//! slower than the link. Its *queue window* allows one more batch behind that request.
//!
//! Wait queues are fair async mutexes. The caller that has the guard is first. A caller passes
//! those of its queue, its topic and the link in this order, so the topics take turns at the link.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::future::{MaybeDone, maybe_done, poll_immediate};
use tokio::{
    sync::{Notify, OwnedMutexGuard},
    time::Instant,
};

use crate::{
    cluster::brokers::send_window::{SendWindow, WaitQueue, is_first, is_next},
    runtime::futures::{BoxFuture, boxed},
};

/// The link window and its reserve. Sizes are in bytes.
pub(super) struct LinkWindow {
    window: SendWindow,
    /// The unused part of the reserve.
    reserve: usize,
    /// A topic may use the reserve while it has at most this much unfinished.
    max_topic_bytes: usize,
}

/// One topic's use of the [`LinkWindow`].
#[derive(Default)]
pub(super) struct TopicUsage {
    unfinished: usize,
    /// The part of `unfinished` that is charged to the reserve.
    reserved: usize,
    waiters: WaitQueue,
    /// Tells the topic's first caller that messages of the topic have finished.
    freed: Arc<Notify>,
}

/// What an admitted message is charged to.
#[derive(Clone, Copy)]
pub(super) enum ChargedTo {
    Window,
    Reserve,
}

/// Why a message has to wait, with the wait queue that its caller joins next.
#[derive(Debug)]
pub(crate) enum FullWindow {
    Queue(WaitQueue),
    Topic(WaitQueue),
    Link { waiters: WaitQueue, topic_freed: Arc<Notify> },
}

/// A caller's places in the wait queues. Dropping them admits the next callers.
#[derive(Default)]
pub(crate) struct WaitPlaces {
    pub(super) queue: Option<OwnedMutexGuard<()>>,
    topic: Option<OwnedMutexGuard<()>>,
    /// Keeps the caller's place while it tries the reserve again.
    link: Option<MaybeDone<BoxFuture<'static, OwnedMutexGuard<()>>>>,
}

/// What a caller does after [`WaitPlaces::advance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Advance {
    /// It has become first, or its topic has freed capacity, so its message may fit now.
    TryAgain,
    /// Nobody is ahead of it, so it has to wait for capacity.
    AlreadyFirst,
}

impl LinkWindow {
    /// The window for messages with this `timeout`.
    pub(super) fn new(timeout: Duration) -> Self {
        let window = SendWindow::new(timeout);
        // The slowest supported link sends a full window and this reserve in three quarters of the timeout.
        let reserve = window.initial() / 2;
        Self { window, reserve, max_topic_bytes: reserve / 4 }
    }

    /// Checks that `bytes` of `topic` fit, and that no other caller is ahead.
    #[inline]
    pub(super) fn admit(
        &mut self,
        topic: &TopicUsage,
        bytes: u32,
        places: &WaitPlaces,
        now: Instant,
    ) -> Result<ChargedTo, FullWindow> {
        if is_next(places.topic.as_ref(), &topic.waiters) {
            let Err(waiters) = self.window.admit(bytes, places.link_guard(), now) else {
                return Ok(ChargedTo::Window);
            };
            // The link window is full, but a topic with little in flight is not the cause.
            if topic.unfinished + bytes as usize <= self.max_topic_bytes && bytes as usize <= self.reserve {
                return Ok(ChargedTo::Reserve);
            }
            // Only a topic's first caller waits at the link, so that a busy topic cannot crowd out others.
            if is_first(places.topic.as_ref(), &topic.waiters) {
                return Err(FullWindow::Link { waiters, topic_freed: Arc::clone(&topic.freed) });
            }
        }
        Err(topic.full())
    }

    #[inline]
    pub(super) const fn add(&mut self, topic: &mut TopicUsage, bytes: u32, charge: ChargedTo) {
        topic.unfinished += bytes as usize;
        match charge {
            ChargedTo::Window => self.window.add(bytes),
            ChargedTo::Reserve => {
                self.reserve -= bytes as usize;
                topic.reserved += bytes as usize;
            }
        }
    }

    /// Releases the bytes of finished messages, as [`SendWindow::remove`] does. The caller must notify the
    /// result after unlocking.
    pub(super) fn remove(
        &mut self,
        topic: &mut TopicUsage,
        bytes: usize,
        request_time: Option<Duration>,
        now: Instant,
    ) -> Arc<Notify> {
        // It does not matter which message was charged to the reserve, so that is refilled first.
        let reserved = bytes.min(topic.reserved);
        topic.unfinished -= bytes;
        topic.reserved -= reserved;
        self.reserve += reserved;
        self.window.remove(bytes - reserved, request_time, now);
        Arc::clone(&topic.freed)
    }

    /// See [`SendWindow::max_request`].
    #[inline]
    pub(super) fn max_request(&self) -> Option<usize> {
        self.window.max_request()
    }
}

impl TopicUsage {
    /// Makes a caller wait behind the topic's other callers.
    pub(super) fn full(&self) -> FullWindow {
        FullWindow::Topic(Arc::clone(&self.waiters))
    }

    /// Whether the topic has unfinished messages or waiting callers.
    pub(super) fn is_in_use(&self) -> bool {
        self.unfinished > 0 || !is_next(None, &self.waiters)
    }
}

impl WaitPlaces {
    /// Waits in the wait queue of `window`, unless the caller is first there already. Cancel safe.
    pub(crate) async fn advance(&mut self, window: FullWindow) -> Advance {
        // Give up the later places to avoid a deadlock: the caller ahead may be waiting for them.
        let (guard, waiters) = match window {
            FullWindow::Queue(waiters) => {
                self.topic = None;
                self.link = None;
                (&mut self.queue, waiters)
            }
            FullWindow::Topic(waiters) => {
                self.link = None;
                (&mut self.topic, waiters)
            }
            FullWindow::Link { .. } if self.link_guard().is_some() => return Advance::AlreadyFirst,
            FullWindow::Link { waiters, topic_freed } => {
                let place = self.link.get_or_insert_with(|| maybe_done(boxed(waiters.lock_owned())));
                tokio::select! {
                    biased;
                    () = place => {}
                    () = topic_freed.notified() => {}
                }
                return Advance::TryAgain;
            }
        };
        if is_first(guard.as_ref(), &waiters) {
            return Advance::AlreadyFirst;
        }
        // Release any guard of another queue before waiting.
        *guard = None;
        *guard = Some(waiters.lock_owned().await);
        Advance::TryAgain
    }

    /// Awaits `other`. If it is not ready immediately, gives up the places so that other callers can proceed.
    pub(crate) async fn release_if_pending<T>(&mut self, other: impl Future<Output = T>) -> T {
        let mut other = pin!(other);
        if let Some(output) = poll_immediate(&mut other).await {
            return output;
        }
        *self = Self::default();
        other.await
    }

    #[inline]
    const fn link_guard(&self) -> Option<&OwnedMutexGuard<()>> {
        match &self.link {
            Some(MaybeDone::Done(guard)) => Some(guard),
            _ => None,
        }
    }
}
