//! What the handles and the tasks of a pull consumer share.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{assignment::Assignment, builder::PullSettings, message::Pulled};
use crate::{
    consumer::{monitor::Monitor, window::Window},
    core::ClientCore,
    observe::ConsumerObserver,
    offsets::{OffsetResults, Offsets},
    subscriptions::Subscription,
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
    pub(super) settings: PullSettings,
    pub(super) window: Window<Pulled>,
    pub(super) assignment: Assignment,
    /// Cancelled when the consumer closes.
    pub(super) closing: CancellationToken,
    /// Held during a commit, so that no commit replaces a later one.
    pub(super) commits: tokio::sync::Mutex<()>,
}

impl PullShared {
    /// Commits the offsets that have changed.
    pub(super) async fn commit(&self) -> OffsetResults<()> {
        let _turn = self.commits.lock().await;
        let uncommitted = self.assignment.uncommitted();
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
