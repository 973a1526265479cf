//! What the handles and the tasks of a pull consumer share.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::Notify;

use super::{assignment::Assignment, builder::PullSettings};
use crate::{
    consumer::fetch::{fetcher::Fetcher, queue::AssignedQueue},
    core::subscriptions::Subscription,
    offsets::OffsetResults,
};

/// The state of a pull consumer.
///
/// It keeps the client alive. The tasks that hold it end when the last handle of the consumer is dropped.
#[derive(Debug)]
pub(super) struct PullShared {
    pub(super) fetcher: Arc<Fetcher>,
    pub(super) subscription: Arc<Subscription>,
    pub(super) pull: PullSettings,
    pub(super) assignment: Assignment,
    /// Notified when a queue without a committed offset has its position.
    pub(super) started: Notify,
    /// Held during a commit, so that no commit replaces a later one. True once the offsets were repeated after the close.
    pub(super) commits: tokio::sync::Mutex<bool>,
}

impl PullShared {
    /// Commits the offsets that have changed.
    pub(super) async fn commit(&self) -> OffsetResults<()> {
        let _turn = self.commits.lock().await;
        self.fetcher.commit(&self.assignment.offsets(AssignedQueue::take_uncommitted)).await
    }

    /// The same, and repeats the others: a broker that was killed has lost those that it had not saved.
    pub(super) async fn commit_all(&self) {
        let mut is_final = self.commits.lock().await;
        let changed = self.assignment.offsets(AssignedQueue::take_uncommitted);
        let repeated =
            if *is_final { Vec::new() } else { self.assignment.offsets(AssignedQueue::take_repeated) };
        *is_final = self.fetcher.closing.is_cancelled();
        // A call for each broker, so that a silent one does not keep the results of the others from the report.
        let mut calls = Vec::new();
        for offsets in [&changed, &repeated] {
            for of_broker in
                offsets.chunk_by(|(one, _), (other, _)| one.queue.broker() == other.queue.broker())
            {
                calls.push(self.fetcher.commit(of_broker));
            }
        }
        join_all(calls).await;
    }
}

/// The group is unregistered after the last commit.
impl Drop for PullShared {
    fn drop(&mut self) {
        self.fetcher.client.unsubscribe(&self.subscription);
    }
}
