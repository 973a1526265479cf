//! Waiting until a consumer group has processed the messages of a topic.
//!
//! A message is unfinished while it is in one of three places: past the group's offset in the topic, past
//! its offset in a retry topic, or among the delayed messages for one of those topics.

use std::time::Duration;

use tokio::time::{self, Instant};

use super::{
    broker::EmbeddedBroker,
    error::EmbeddedBrokerError,
    schedule,
    state::{
        ClusterState, deliveries::GroupQueue, filter::Filter, scheduled::ScheduledMessage,
        store::MessageContent, topic::TopicName,
    },
};
use crate::{
    message::{properties::RETRY_TOPIC, queue::RETRY_PREFIX},
    protocol::consume::receipt_handle::RetryFlag,
};

impl EmbeddedBroker {
    /// Waits until `topic` contains at least one message, and `group` has finished all of them. A test can
    /// then check what the handlers have done.
    ///
    /// A message is finished when it was acked or became a dead letter, so the wait includes its retries. It
    /// also includes delayed messages. It ignores undecided transactions, and messages that the group's
    /// filter excludes or that lie before the group's start.
    ///
    /// The broker learns of most acks from commits, so the wait can take one `commit_interval` (1 s by
    /// default) longer than the handlers. It cannot track consumers that commit nothing at the broker, such
    /// as those that broadcast. With a namespace, pass the full names, such as `shop%orders`.
    ///
    /// # Errors
    ///
    /// Returns [`EmbeddedBrokerError::NotConsumed`] after `timeout`. The error says where an unfinished
    /// message is.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # rocketmq_transport::test_support::steady_clock();
    /// use std::{num::NonZeroUsize, time::Duration};
    /// use rocketmq_client::{Client, EmbeddedBroker, HandlerError, Message, MessageFilter};
    ///
    /// let broker = EmbeddedBroker::builder().topic("orders", 4).start().await?;
    /// let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    /// let member = client.group_consumer("billing").subscribe("orders", MessageFilter::All).build()?;
    /// let _work = member.spawn(NonZeroUsize::MIN, |_| async { Ok::<_, HandlerError>(()) });
    ///
    /// client.producer("shop").build()?.send(Message::new("orders", "two apples")).await?;
    /// broker.wait_for_consumed("billing", "orders", Duration::from_secs(30)).await?;
    /// assert_eq!(broker.stored_count("%DLQ%billing"), 0);
    /// # Ok(()) }
    /// ```
    #[doc(alias("wait_for_processed", "wait_for_committed", "wait_for_acked"))]
    pub async fn wait_for_consumed(
        &self,
        group: &str,
        topic: &str,
        timeout: Duration,
    ) -> Result<(), EmbeddedBrokerError> {
        let started = Instant::now();
        while let Some(reason) = self.unfinished(group, topic) {
            let left = timeout.saturating_sub(started.elapsed());
            if left.is_zero() {
                return Err(EmbeddedBrokerError::NotConsumed {
                    group: group.into(),
                    topic: topic.into(),
                    reason,
                    timeout,
                });
            }
            time::sleep(left.min(POLL_INTERVAL)).await;
        }
        Ok(())
    }

    /// Describes one thing that the group has still to do.
    fn unfinished(&self, group: &str, topic: &str) -> Option<String> {
        let state = &*self.state;
        let subscription = Subscription::new(state, group, topic);
        let _moving = state.moving.lock();
        // Read first, so that a first message which arrives during the search does not count as finished.
        let is_empty = self.stored_count(topic) == 0;
        // A consumer stores the copy of a failed message before it commits past the original. So all offsets
        // are read before any message, and no copy is missed.
        for (queue, committed) in subscription.offsets(state) {
            let includes = |content: &MessageContent| subscription.includes(&queue.topic, content);
            let Some(offset) = state.store.first_match(queue.key(), committed.unwrap_or(0), includes) else {
                continue;
            };
            let place =
                format!("queue {} of {} at {}", queue.queue_id, queue.topic, self.names[queue.broker]);
            return Some(match committed {
                Some(_) => format!("the message at offset {offset} in {place} is not committed"),
                None => {
                    format!("it has no offset in {place}; its consumer may not be running, or may broadcast")
                }
            });
        }
        if let Some(due) = state.scheduled.first_due(|message| subscription.includes_delayed(state, message))
        {
            let left = due.saturating_duration_since(Instant::now());
            return Some(format!(
                "a retry or a delayed message is due in {left:.0?}; `delay_levels` shortens the delays of retries"
            ));
        }
        // Otherwise a misspelt topic, or a send that has yet to arrive, would look like success.
        is_empty.then(|| "the topic has no message".to_owned())
    }
}

/// The messages of one topic that a group reads, including their retries.
struct Subscription<'a> {
    group: &'a str,
    topic: &'a str,
    filter: Filter,
    /// Holds the retries of all topics that the group pulls.
    retry_topic: String,
    /// Holds the retries of this topic if the group uses POP.
    pop_retry_topic: String,
}

impl<'a> Subscription<'a> {
    fn new(state: &ClusterState, group: &'a str, topic: &'a str) -> Self {
        Self {
            group,
            topic,
            filter: state.filters.get(group, topic),
            retry_topic: format!("{RETRY_PREFIX}{group}"),
            pop_retry_topic: RetryFlag::RetryV1.topic_name(group, topic).into_owned(),
        }
    }

    /// The queues of the topic and of the retry topics, each with the group's offset.
    fn offsets(&self, state: &ClusterState) -> Vec<(GroupQueue, Option<i64>)> {
        let mut offsets = Vec::new();
        for topic in [self.topic, &self.retry_topic, &self.pop_retry_topic] {
            for (broker, config) in state.store.configs(topic) {
                for queue_id in 0..config.queues() {
                    let queue =
                        GroupQueue { broker, group: self.group.into(), topic: topic.into(), queue_id };
                    let committed = state.committed(&queue);
                    offsets.push((queue, committed));
                }
            }
        }
        offsets
    }

    /// Whether a message that is stored in `topic` belongs to the subscription.
    fn includes(&self, topic: &str, content: &MessageContent) -> bool {
        if topic == self.topic || topic == self.pop_retry_topic {
            return self.filter.matches(content);
        }
        topic == self.retry_topic && content.property(RETRY_TOPIC) == Some(self.topic)
    }

    fn includes_delayed(&self, state: &ClusterState, message: &ScheduledMessage) -> bool {
        let kept = schedule::kept_message(state, &TopicName::of_delayed(), message);
        kept.is_some_and(|kept| self.includes(message.topic.as_str(), &kept.content))
    }
}

/// Nearly every kind of request can end the wait, so it polls instead of being notified by each handler.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
