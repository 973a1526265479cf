//! Listing the dead letters of a consumer group.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use rocketmq_transport::RequestDeadline;

use super::{
    error::AdminError,
    find_messages::FoundMessages,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome, Target},
};
use crate::message::{
    properties::RETRY_TOPIC,
    queue::{DEAD_LETTER_PREFIX, MessageQueue, RETRY_PREFIX},
    received::ReceivedMessage,
};

/// Which dead letters [`Admin::dead_letters`] returns. Times are those at which messages became dead letters, by the broker's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterFilter {
    /// Only those of this time or later. Default: from the first one.
    pub from: Option<SystemTime>,
    /// Only those before this time. Default: up to the last one.
    pub until: Option<SystemTime>,
    /// Only those with one of these [ids](ReceivedMessage::message_id). The others of the period are read, too. Default: empty, for all.
    pub ids: BTreeSet<String>,
    /// The maximum number per broker. Default 1,000.
    pub limit: usize,
}

impl Default for DeadLetterFilter {
    fn default() -> Self {
        Self { from: None, until: None, ids: BTreeSet::new(), limit: 1_000 }
    }
}

impl Admin {
    /// Returns the dead letters of `group`, each with the topic that it was sent to. They are read as by
    /// [`read_queue`](Self::read_queue). A dead letter stays until its broker deletes old messages, also after it was
    /// [resent](Self::resend_dead_letters).
    ///
    /// # Errors
    ///
    /// [`AdminError::TopicNotFound`] if no running broker has ever had a dead letter of the group. The name is invalid, or no name server
    /// has responded. The failure of a broker is in its outcome.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    #[doc(alias = "DLQ")]
    pub async fn dead_letters(
        &self,
        group: &str,
        filter: &DeadLetterFilter,
    ) -> Result<Vec<BrokerOutcome<FoundMessages>>, AdminError> {
        let (qualified, deadline) = (&self.qualify_group(group)?, RequestDeadline::after(self.timeout));
        let topic = &*format!("{DEAD_LETTER_PREFIX}{group}");
        let route = &self.route_until(topic, deadline).await?.into_entries();
        let list = |broker: BrokerCaller| async move {
            let mut found = FoundMessages::default();
            let queues =
                route.iter().find(|known| known.name == *broker.name).map_or(0, |known| known.read_queues);
            for id in 0..queues {
                filter.read(&broker, &MessageQueue::new(topic, broker.name.clone(), id), &mut found).await?;
            }
            found.messages.sort_by_key(ReceivedMessage::log_offset);
            for letter in &mut found.messages {
                letter.set_topic(self.strip(original_topic(letter, qualified)).into());
            }
            Ok(found)
        };
        Ok(self.fan_out(route.iter().map(Target::from).collect(), deadline, list).await)
    }
}

impl DeadLetterFilter {
    async fn read(
        &self,
        broker: &BrokerCaller,
        queue: &MessageQueue,
        found: &mut FoundMessages,
    ) -> Result<(), AdminError> {
        let (mut offset, mut end) = (self.first_offset(broker, queue).await?, i64::MAX);
        while offset < end && !found.is_truncated {
            let page = broker.page(queue, offset).await?;
            broker.renew();
            (offset, end) = (page.next_offset, end.min(page.offsets.end));
            for letter in page.messages {
                if letter
                    .as_ref()
                    .is_ok_and(|letter| self.until.is_some_and(|until| letter.stored_at() >= until))
                {
                    return Ok(());
                }
                found.offer(letter, self.limit, |letter| {
                    self.from.is_none_or(|from| letter.stored_at() >= from)
                        && (self.ids.is_empty() || self.ids.contains(letter.message_id()))
                });
            }
        }
        Ok(())
    }

    async fn first_offset(&self, broker: &BrokerCaller, queue: &MessageQueue) -> Result<i64, AdminError> {
        let Some(from) = self.from.and_then(|from| from.duration_since(UNIX_EPOCH).ok()) else {
            return Ok(0);
        };
        let time_ms = i64::try_from(from.as_millis()).unwrap_or(i64::MAX);
        broker.first_from(&broker.admin.qualify(queue.topic()), queue.id().cast_signed(), time_ms).await
    }
}

/// The topic that a dead letter of `group` was sent to, both as brokers know them.
pub(super) fn original_topic<'a>(letter: &'a ReceivedMessage, group: &str) -> &'a str {
    let topic = letter.property(RETRY_TOPIC).unwrap_or(letter.topic());
    // After a POP retry, the broker records the retry topic.
    let retried = || topic.strip_prefix(RETRY_PREFIX)?.strip_prefix(group)?.strip_prefix(['_', '+']);
    retried().unwrap_or(topic)
}
