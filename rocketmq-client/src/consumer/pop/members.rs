//! The task in which a POP consumer watches the other members of its group. It is apart from the main task,
//! because `start` needs its result and must not request messages.

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::poller::Poller;
use crate::{
    consumer::members::{conflicts::TopicConflicts, watcher},
    core::{ClientCore, registration::subscriptions::Subscription},
    runtime::tasks::RestartableTask,
};

/// The task runs from the first `start` or `receive` until the consumer closes.
pub(super) struct MemberTask {
    client: Arc<ClientCore>,
    subscription: Arc<Subscription>,
    conflicts: Arc<TopicConflicts>,
    closing: CancellationToken,
    task: RestartableTask,
}

impl MemberTask {
    pub(super) fn new(client: &Arc<ClientCore>, subscription: &Arc<Subscription>, poller: &Poller) -> Self {
        Self {
            client: Arc::clone(client),
            subscription: Arc::clone(subscription),
            conflicts: Arc::clone(&poller.conflicts),
            closing: poller.closing.clone(),
            task: RestartableTask::default(),
        }
    }

    /// Waits until the consumer knows whether it has to wait for another member, or until `deadline`. Cancel
    /// safe.
    pub(super) async fn decided(self: &Arc<Self>, deadline: Instant) {
        if self.conflicts.may_wait {
            self.ensure_running();
            _ = timeout_at(deadline, self.conflicts.decided()).await;
        }
    }

    /// Starts the task, and restarts it if the runtime of an earlier `start` shuts down.
    pub(super) async fn keep_running(self: Arc<Self>) {
        if self.conflicts.may_wait {
            self.task.keep_running(|| self.ensure_running()).await;
        }
    }

    fn ensure_running(self: &Arc<Self>) {
        self.client.tasks.ensure_running(&self.task, || {
            let this = Arc::clone(self);
            async move {
                let watch = watcher::of_subscription(&this.client, &this.subscription, &this.conflicts);
                this.closing.run_until_cancelled(watch).await;
            }
        });
    }
}
