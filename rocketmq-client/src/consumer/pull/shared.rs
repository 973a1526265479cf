//! What the handles and the tasks of a pull consumer share.

use std::{error::Error, sync::Arc};

use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{assignment::Assignment, builder::PullSettings, message::Pulled, queue::AssignedQueue};
use crate::{
    consumer::{monitor::Monitor, settings::ConsumerSettings, window::Window},
    core::{ClientCore, subscriptions::Subscription},
    message::received::CorruptMessage,
    observe::ConsumerObserver,
    offsets::{OffsetResults, Offsets},
};

/// The state of a pull consumer.
///
/// It keeps the client alive. The tasks that hold it end when the last handle of the consumer is dropped.
#[derive(Debug)]
pub(super) struct PullShared {
    pub(super) client: Arc<ClientCore>,
    pub(super) observer: ConsumerObserver,
    pub(super) subscription: Arc<Subscription>,
    pub(super) monitor: Monitor,
    pub(super) offsets: Offsets,
    pub(super) settings: ConsumerSettings,
    pub(super) pull: PullSettings,
    pub(super) window: Window<Pulled>,
    pub(super) assignment: Assignment,
    /// Cancelled when the consumer closes.
    pub(super) closing: CancellationToken,
    /// Notified when a queue without a committed offset has its position.
    pub(super) started: Notify,
    /// Held during a commit, so that no commit replaces a later one. True once the offsets were repeated after the close.
    pub(super) commits: tokio::sync::Mutex<bool>,
}

impl PullShared {
    /// Commits the offsets that have changed.
    pub(super) async fn commit(&self) -> OffsetResults<()> {
        let _turn = self.commits.lock().await;
        self.send(&self.assignment.offsets(AssignedQueue::take_uncommitted)).await
    }

    /// The same, and repeats the others: a broker that was killed has lost those that it had not saved.
    pub(super) async fn commit_all(&self) {
        let mut is_final = self.commits.lock().await;
        let changed = self.assignment.offsets(AssignedQueue::take_uncommitted);
        let repeated =
            if *is_final { Vec::new() } else { self.assignment.offsets(AssignedQueue::take_repeated) };
        *is_final = self.closing.is_cancelled();
        // A call for each broker, so that a silent one does not keep the results of the others from the report.
        let mut calls = Vec::new();
        for offsets in [&changed, &repeated] {
            for of_broker in
                offsets.chunk_by(|(one, _), (other, _)| one.queue.broker() == other.queue.broker())
            {
                calls.push(self.send(of_broker));
            }
        }
        join_all(calls).await;
    }

    pub(super) fn report_unreadable(&self, error: &CorruptMessage) {
        let (ConsumerSettings { group, topic, .. }, cause) = (&self.settings, error.source());
        tracing::warn!(%group, %topic, %error, cause, "a message cannot be read and is skipped");
        self.assignment.count_unreadable();
        self.settings.report_unreadable(error);
    }

    async fn send(&self, uncommitted: &[(Arc<AssignedQueue>, i64)]) -> OffsetResults<()> {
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

/// The group is unregistered after the last commit.
impl Drop for PullShared {
    fn drop(&mut self) {
        self.client.unsubscribe(&self.subscription);
    }
}
