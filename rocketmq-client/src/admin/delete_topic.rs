//! Deleting a topic, and reading what would be deleted.

use std::ops::Range;

use futures_util::future::join_all;
use rocketmq_transport::{Code, RequestDeadline};

use super::{
    error::AdminError,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome},
};
use crate::{
    error::operation::PeerFailure,
    message::{queue::MessageQueue, validate},
    protocol::admin::{
        delete_topic::{DeleteRoute, DeleteTopic},
        topic_stats::GetTopicStats,
    },
};

/// The messages that a queue stores.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueRange {
    /// The queue.
    pub queue: MessageQueue,
    /// Their offsets.
    pub offsets: Range<i64>,
}

/// The result of [`Admin::delete_topic`].
#[derive(Clone, Debug)]
#[non_exhaustive]
#[must_use = "some servers may still have the topic"]
pub struct TopicDeletion {
    /// The brokers of the topic, ordered by name.
    pub brokers: Vec<BrokerOutcome<()>>,
    /// The name servers that were asked to delete the route, and have not confirmed it.
    pub name_server_failures: Vec<PeerFailure>,
}

impl Admin {
    /// Returns the queues of `topic` at each of its masters, including those that are closed for reading.
    ///
    /// # Errors
    ///
    /// As for [`route`](Self::route).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn describe_topic(
        &self,
        topic: &str,
    ) -> Result<Vec<BrokerOutcome<Vec<QueueRange>>>, AdminError> {
        let deadline = RequestDeadline::after(self.timeout);
        let (targets, topic) = (self.targets_of_topic(topic, deadline).await?, &*self.qualify(topic));
        Ok(self.fan_out(targets, deadline, |broker| async move { broker.queue_ranges(topic).await }).await)
    }

    /// Deletes `topic` and its messages at all its masters, in all clusters. If all have confirmed that, it deletes the route at the name
    /// servers. So a call that has failed somewhere can be repeated.
    ///
    /// A broker that is down and has left the route keeps the topic, and one with `autoCreateTopicEnable` creates it again at the next
    /// send. Brokers before 5.0 keep the offsets of consumer groups.
    ///
    /// # Errors
    ///
    /// As for [`route`](Self::route). Nothing was deleted.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the servers may delete the topic.
    pub async fn delete_topic(&self, topic: &str) -> Result<TopicDeletion, AdminError> {
        validate::topic(topic).map_err(AdminError::InvalidTopic)?;
        let deadline = RequestDeadline::after(self.timeout);
        let (targets, topic) = (self.targets_of_topic(topic, deadline).await?, &*self.qualify(topic));
        let brokers = self.fan_out(targets, deadline, |broker| delete_at(broker, topic)).await;
        let mut name_server_failures = Vec::new();
        if brokers.iter().all(|outcome| outcome.result.is_ok()) {
            let servers = self.client.routes.name_servers().current();
            let (peers, responses): (Vec<_>, Vec<_>) =
                self.send_to_all(&servers, DeleteRoute { topic: topic.into() }, deadline).into_iter().unzip();
            for (response, peer) in join_all(responses).await.into_iter().zip(peers) {
                name_server_failures
                    .extend(response.err().map(|error| PeerFailure::name_server(peer, error)));
            }
        }
        Ok(TopicDeletion { brokers, name_server_failures })
    }
}

async fn delete_at(broker: BrokerCaller, topic: &str) -> Result<(), AdminError> {
    let Err(error) = broker.call(&DeleteTopic { topic: topic.into() }).await else { return Ok(()) };
    // A broker of version 5.5.0 without a timer wheel deletes the topic, and then reports an exception.
    let is_gone = error.has_status(Code::SYSTEM_ERROR)
        && broker.queue_ranges(topic).await.is_ok_and(|queues| queues.is_empty());
    if is_gone { Ok(()) } else { Err(error) }
}

impl BrokerCaller {
    /// The queues of `topic`, whose name has the namespace. Empty if the broker does not have the topic.
    pub(super) async fn queue_ranges(&self, topic: &str) -> Result<Vec<QueueRange>, AdminError> {
        let queues = self.read("list of offsets", &GetTopicStats { topic }).await?.offset_table.0;
        Ok(queues
            .iter()
            .map(|(queue, it)| QueueRange {
                queue: self.admin.queue(queue),
                offsets: it.min_offset..it.max_offset,
            })
            .collect())
    }
}
