//! What the pulls of one topic share.

use std::{
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use tokio_util::sync::CancellationToken;

use super::{position::InvalidOffset, pulled::Pulled, queue::AssignedQueue};
use crate::{
    consumer::{monitor::Monitor, settings::ConsumerSettings, window::Window},
    core::ClientCore,
    message::{queue::MessageQueue, received::CorruptMessage},
    observe::ConsumerObserver,
    offsets::{OffsetResults, Offsets},
};

/// One topic of a consumer that pulls. It keeps the client alive.
#[derive(Debug)]
pub(crate) struct Fetcher {
    pub(crate) client: Arc<ClientCore>,
    pub(crate) observer: ConsumerObserver,
    pub(crate) monitor: Monitor,
    pub(crate) offsets: Offsets,
    pub(crate) settings: ConsumerSettings,
    pub(crate) invalid_offset: InvalidOffset,
    /// Of all topics of the consumer.
    pub(crate) window: Arc<Window<Pulled>>,
    /// Cancelled when the consumer closes.
    pub(crate) closing: CancellationToken,
    // Counters of the report, which synchronise nothing.
    pub(crate) unreadable: AtomicU64,
    pub(crate) skipped: AtomicU64,
    pub(crate) truncated: AtomicU64,
}

impl Fetcher {
    /// `queues` are those that the application has chosen, if it has.
    pub(crate) fn new(
        client: Arc<ClientCore>,
        settings: ConsumerSettings,
        queues: Option<&[MessageQueue]>,
        window: Arc<Window<Pulled>>,
        closing: CancellationToken,
    ) -> Self {
        Self {
            observer: ConsumerObserver::new(&settings.topic, &settings.group),
            monitor: settings.monitor(&client, queues),
            offsets: Offsets::repeated(Arc::clone(&client)).with_replicas(),
            invalid_offset: InvalidOffset::Earliest,
            unreadable: AtomicU64::new(0),
            skipped: AtomicU64::new(0),
            truncated: AtomicU64::new(0),
            client,
            settings,
            window,
            closing,
        }
    }

    pub(crate) fn report_unreadable(&self, error: &CorruptMessage) {
        let (ConsumerSettings { group, topic, .. }, cause) = (&self.settings, error.source());
        tracing::warn!(%group, %topic, %error, cause, "a message cannot be read and is skipped");
        self.unreadable.fetch_add(1, Relaxed);
        self.settings.report_unreadable(error);
    }

    /// Commits offsets of the group, of any topic, and records the confirmations.
    pub(crate) async fn commit(&self, uncommitted: &[(Arc<AssignedQueue>, i64)]) -> OffsetResults<()> {
        let offsets = uncommitted.iter().map(|(queue, offset)| (queue.queue.clone(), *offset));
        let results = self.offsets.commit(&self.settings.group, offsets).await;
        for ((queue, offset), (_, result)) in uncommitted.iter().zip(results.iter()) {
            if result.is_ok() {
                queue.committed(*offset);
            }
        }
        results
    }
}
