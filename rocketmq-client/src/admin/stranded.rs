//! Finding retries that the consumers of a group do not read, because they are in the retry topic of the
//! other kind of consumer.

use std::collections::BTreeSet;

use rocketmq_transport::RequestDeadline;

use super::{
    error::AdminError,
    group_description::GroupDescription,
    handle::Admin,
    outcome::{BrokerCaller, Target},
};
use crate::{
    message::queue::RETRY_PREFIX,
    protocol::admin::topic_stats::GetTopicStats,
    retry_topics::{stranded::StrandedRetries, topic::RetryTopic},
};

impl Admin {
    /// Adds the stranded retries to the description of `group`, whose brokers are `targets`.
    pub(super) async fn add_stranded(
        &self,
        group: &str,
        found: &mut GroupDescription,
        mut targets: Vec<Target>,
    ) {
        let topics = &self.unread_retry_topics(group, found);
        // A broker that has just failed would cost a second timeout.
        targets.retain(|target| found.brokers.iter().any(|it| it.broker == target.name && it.result.is_ok()));
        let read = |broker: BrokerCaller| async move {
            let reads = topics.iter().map(|topic| unread_in(&broker, topic));
            Ok(broker.try_all(reads.collect()).await?.concat())
        };
        let outcomes = self.fan_out(targets, RequestDeadline::after(self.timeout), read).await;
        for (known, outcome) in found.brokers.iter_mut().flat_map(|it| &mut it.result).zip(outcomes) {
            known.stranded_retries = outcome.result;
        }
    }

    fn unread_retry_topics(&self, group: &str, found: &GroupDescription) -> Vec<RetryTopic<'_>> {
        let group_retries = format!("{RETRY_PREFIX}{group}");
        let is_running = !found.members.is_empty();
        // Only pulling consumers own queues or commit offsets in the group's retry topic. POP consumers do
        // neither.
        let has_pulled = found.queues().any(|it| it.queue.topic() == group_retries && it.committed.is_some());
        let pulled = found.queues().filter(|it| if is_running { !it.owners.is_empty() } else { has_pulled });
        let mut pulled: BTreeSet<_> = pulled.map(|it| it.queue.topic()).collect();
        let subscribed = found.subscribed_topics();
        let reads_group_retries = subscribed.contains(&*group_retries);
        if reads_group_retries && found.members.iter().any(|member| member.report.is_err()) {
            // The member's queues are unknown, so go by the subscription. Reports are better where they
            // exist, since Java's push consumer subscribes to this topic even if the broker makes it pop.
            pulled.extend(subscribed);
        }
        let namespace = self.client.routes.namespace();
        let mut unread = Vec::new();
        for topic in pulled.into_iter().filter(|topic| !topic.starts_with(RETRY_PREFIX)) {
            unread.extend(RetryTopic::of_pop(group, topic, namespace));
        }
        if is_running && !reads_group_retries {
            unread.push(RetryTopic::of_members(group, namespace));
        }
        unread
    }
}

/// The queues of `topic` in which retries of its group wait.
async fn unread_in(
    broker: &BrokerCaller,
    topic: &RetryTopic<'_>,
) -> Result<Vec<StrandedRetries>, AdminError> {
    let name = &*topic.name;
    let queues = broker.read("list of offsets", &GetTopicStats { topic: name }).await?.offset_table.0;
    let mut unread = Vec::new();
    for (queue, stored) in queues.iter().filter(|(_, stored)| stored.min_offset < stored.max_offset) {
        let committed = broker.committed(&topic.group, name, queue.queue_id).await?;
        let at = broker.queue(name, queue.queue_id);
        let waiting =
            topic.waiting(at, broker.admin.queue(queue), stored.min_offset..stored.max_offset, committed);
        unread.extend(waiting.await.map_err(|error| broker.failure(error))?);
        broker.renew();
    }
    Ok(unread)
}
