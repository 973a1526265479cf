//! The locks of a member at one broker.
//!
//! Ordered members use the locks of the group, as Java's do. Unordered ones take an advisory lock under another name: its release tells the next
//! owner that the offset is final. Under the name of the group, a lock would make brokers turn Java's retries into dead letters.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rocketmq_transport::Peer;
use tokio::time::Instant;

use crate::{
    consumer::{
        error::ReceiveError,
        fetch::buffer::LOCK_LIFE,
        group::member::{LATE_REQUEST, Member, control_options, with_second_attempt},
    },
    error::operation::OperationError,
    message::queue::MessageQueue,
    protocol::{
        consume::lock_queues::{Lock, LockQueues, Unlock},
        json::JsonBody,
        operation::{self, Operation},
    },
};

pub(super) struct Locks {
    member: Arc<Member>,
    broker: Arc<str>,
    /// Locks that the member may hold and does not need, since when.
    unneeded: BTreeMap<MessageQueue, Instant>,
    /// Locks that an unanswered unlock may still remove, until when. An ordered member does not rely on them.
    doubtful: BTreeMap<MessageQueue, Instant>,
}

impl Locks {
    pub(super) const fn new(member: Arc<Member>, broker: Arc<str>) -> Self {
        Self { member, broker, unneeded: BTreeMap::new(), doubtful: BTreeMap::new() }
    }

    pub(super) fn master(&self) -> Option<Peer> {
        self.member
            .fetcher
            .topics
            .iter()
            .find_map(|topic| self.member.client.routes.master(&topic.name, &self.broker))
    }

    /// Takes or renews the locks of `queues`. Returns those that were granted.
    pub(super) async fn lock(
        &mut self,
        queues: Vec<MessageQueue>,
    ) -> Result<BTreeSet<MessageQueue>, ReceiveError> {
        for queue in &queues {
            self.unneeded.remove(queue);
        }
        self.doubtful.retain(|_, until| Instant::now() < *until);
        let locked = BTreeSet::from_iter(self.call(Lock, &self.member.id, &queues).await?.locked);
        let reliable = queues.into_iter().filter(|queue| !self.doubtful.contains_key(queue));
        Ok(reliable.filter(|queue| locked.contains(&self.member.queue_name(queue))).collect())
    }

    /// Makes `queue` part of the next [`unlock`](Self::unlock).
    pub(super) fn abandon(&mut self, queue: MessageQueue) {
        if !self.member.is_broadcast() {
            self.unneeded.insert(queue, Instant::now());
        }
    }

    /// Releases the abandoned locks. After a failure the next call tries again.
    pub(super) async fn unlock(&mut self) {
        self.unneeded.retain(|_, since| since.elapsed() < LOCK_LIFE);
        let queues: Vec<_> = self.unneeded.keys().cloned().collect();
        if self.unlock_for(&self.member.id, &queues).await {
            self.unneeded.clear();
        } else if self.member.needs_locks() {
            self.doubtful.extend(queues.into_iter().map(|queue| (queue, Instant::now() + LATE_REQUEST)));
        }
    }

    /// Releases the abandoned locks of a member that leaves.
    pub(super) async fn close(&self) {
        let queues: Vec<_> = self.unneeded.keys().cloned().collect();
        with_second_attempt(|| self.unlock_for(&self.member.id, &queues)).await;
    }

    /// Releases those locks of `queues` that `holder` has. Returns false if another request may be needed.
    pub(super) async fn unlock_for(&self, holder: &str, queues: &[MessageQueue]) -> bool {
        queues.is_empty()
            || self.call(Unlock, holder, queues).await.err().is_none_or(|error| error.is_permanent())
    }

    async fn call<O: Operation>(
        &self,
        operation: O,
        holder: &str,
        queues: &[MessageQueue],
    ) -> Result<O::Response, ReceiveError> {
        let Member { client, fetcher, group, .. } = &*self.member;
        let body = LockQueues {
            only_this_broker: false,
            client_id: holder.into(),
            consumer_group: self.member.qualified_group()
                + if self.member.needs_locks() { "" } else { ADVISORY },
            mq_set: queues.iter().map(|queue| self.member.queue_name(queue)).collect(),
        };
        let error = match self.master() {
            Some(master) => match operation::call(
                &client.transport,
                &master,
                &operation,
                body.to_json(),
                control_options(),
            )
            .await
            {
                Ok(response) => return Ok(response),
                Err(error) => ReceiveError::at(&self.broker, error),
            },
            None => ReceiveError::NoMaster { broker: Arc::clone(&self.broker) },
        };
        if !error.is_permanent() {
            fetcher.topics.iter().for_each(|topic| client.routes.request_refresh(&topic.name));
        }
        if client.log.is_due(&format!("locks {} {group}", self.broker)) {
            if let ReceiveError::Unavailable { error: OperationError::Transport(failed), .. } = &error {
                client.log.record_request(failed);
            }
            let effect = if self.member.needs_locks() {
                "their messages may have to wait"
            } else {
                "a hand-over may repeat messages"
            };
            tracing::warn!(%group, lock_group = body.consumer_group, %error, "queues cannot be locked or unlocked, so {effect}");
        }
        Err(error)
    }
}

/// Follows the name of the group. Other versions rely on it.
const ADVISORY: &str = "%handover";
