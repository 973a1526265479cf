//! Moving stranded retries to the retry topic that their group reads.
//!
//! The client sends each copy itself. After a send-back, the broker would deliver a POP retry under the name
//! of its retry topic.

use std::{ops::Range, time::Duration};

use rocketmq_transport::{Peer, RequestDeadline};

use super::{
    brokers::BrokerSelection,
    error::AdminError,
    group_description::StrandedRetries,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome},
    read_queue::QueuePage,
};
use crate::{
    cluster::requests::message_copy::{CopyTarget, MessageCopy},
    message::{
        queue::{MessageQueue, RETRY_PREFIX},
        received::ReceivedMessage,
        retry::{is_foreign_to_members, is_foreign_to_pop, looks_sent_back, original_topic},
    },
    protocol::{code, consume::receipt_handle::RetryFlag, offsets::commit_offset::CommitOffset},
};

impl Admin {
    /// Moves stranded `retries` to the retry topic that the group's consumers read. Take `retries` from a
    /// fresh [`describe_group`](Self::describe_group) call. The messages keep their id, topic, body and
    /// properties, and are delivered only to `group`. Running consumers normally do this themselves.
    ///
    /// Each message is copied, and the group's offset moves past it while the next one is copied. The timeout
    /// applies to each message. A move to POP has the requirements of
    /// [`ResendMode::Pop`](super::ResendMode::Pop).
    ///
    /// # Errors
    ///
    /// Fails without moving anything if the group name is invalid, or a broker has no known master. A broker
    /// whose outcome is an error may have moved some messages, and another `describe_group` call lists the
    /// rest. Nothing is lost, but the last two messages may arrive twice. Brokers refuse a copy while an
    /// ordered member holds a queue lock.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has the same effect as an error at each broker.
    pub async fn recover_retries(
        &self,
        group: &str,
        retries: &[StrandedRetries],
    ) -> Result<Vec<BrokerOutcome<()>>, AdminError> {
        let group = &self.qualify_group(group)?;
        if retries.is_empty() {
            return Ok(Vec::new());
        }
        let deadline = RequestDeadline::after(self.timeout);
        let brokers = BrokerSelection::Named(retries.iter().map(|it| it.queue.broker().to_owned()).collect());
        let recover = |broker: BrokerCaller| async move {
            for retries in retries.iter().filter(|it| *it.queue.broker() == *broker.name) {
                Recovery { group, retries, is_shared: false, is_received: &|_| true }.run(&broker).await?;
            }
            Ok(())
        };
        Ok(self.fan_out(self.targets(&brokers, deadline).await?, deadline, recover).await)
    }

    /// Carries out `recovery` at `master`, as [`recover_retries`](Self::recover_retries) does.
    pub(crate) async fn recover_queue(
        &self,
        recovery: Recovery<'_>,
        master: &Peer,
    ) -> Result<Recovered, AdminError> {
        recovery.run(&self.caller_of(&recovery.retries.queue, master)).await
    }

    /// The offsets that a queue of a retry topic stores, according to a pull from `offset`. Unlike a query, a
    /// pull needs only the permission to consume.
    pub(crate) async fn retry_offsets(
        &self,
        queue: &MessageQueue,
        offset: i64,
        master: &Peer,
    ) -> Result<Range<i64>, AdminError> {
        Ok(retry_page(&self.caller_of(queue, master), queue, offset).await?.offsets)
    }

    fn caller_of(&self, queue: &MessageQueue, master: &Peer) -> BrokerCaller {
        BrokerCaller::new(self, queue.shared_broker(), master.clone(), RequestDeadline::after(self.timeout))
    }
}

/// The move of one queue.
pub(crate) struct Recovery<'a> {
    /// The group name, including the namespace.
    pub(crate) group: &'a str,
    pub(crate) retries: &'a StrandedRetries,
    /// Whether the members of another group are known to use this retry topic of POP.
    pub(crate) is_shared: bool,
    /// Whether the group's consumers would receive a copy of a retry. The move stops at one that they would
    /// not.
    pub(crate) is_received: &'a (dyn Fn(&ReceivedMessage) -> bool + Sync),
}

/// How far a [`Recovery`] has come.
pub(crate) enum Recovered {
    All,
    /// It has stopped at a retry of this topic, which the consumers would not receive.
    UpTo(String),
}

impl Recovery<'_> {
    async fn run(&self, broker: &BrokerCaller) -> Result<Recovered, AdminError> {
        let mut left = self.retries.offsets.clone();
        let mut has_committed = false;
        while !left.is_empty() {
            let page = retry_page(broker, &self.retries.queue, left.start).await?;
            left = page.next_offset..left.end.min(page.offsets.end);
            // The offset after the last message that was copied, while it is not committed.
            let mut passed = None;
            for message in page.messages {
                // A body that cannot be decompressed is copied as it is stored.
                let message = message.or_else(|corrupt| corrupt.header().cloned().ok_or(corrupt));
                let message = match message {
                    Ok(message) if message.queue_offset() >= left.end => break,
                    Ok(message) => message,
                    Err(corrupt) => {
                        self.commit(broker, passed).await?;
                        return Err(broker.unreadable(corrupt));
                    }
                };
                let next = message.queue_offset() + 1;
                let (committed, moved) =
                    tokio::join!(self.commit(broker, passed), self.move_one(broker, message));
                committed?;
                if let stop @ Recovered::UpTo(_) = moved? {
                    return Ok(stop);
                }
                passed = Some(next);
                if !has_committed {
                    // If the broker refuses commits, each run should repeat only one message.
                    self.commit(broker, passed.take()).await?;
                    has_committed = true;
                }
                broker.renew();
            }
            self.commit(broker, passed).await?;
            broker.renew();
        }
        Ok(Recovered::All)
    }

    async fn move_one(
        &self,
        broker: &BrokerCaller,
        mut message: ReceivedMessage,
    ) -> Result<Recovered, AdminError> {
        if !self.is_foreign(broker, &message) {
            let topic = self.retries.pop_topic.as_deref();
            let topic = topic.unwrap_or_else(|| original_topic(&message, self.group));
            let topic = broker.admin.strip(topic).to_string();
            message.set_topic(topic.as_str().into());
            if !(self.is_received)(&message) {
                return Ok(Recovered::UpTo(topic));
            }
            self.copy(broker, message).await?;
        }
        Ok(Recovered::All)
    }

    /// Whether `retry` belongs to another group whose retry topic has the same name.
    fn is_foreign(&self, broker: &BrokerCaller, retry: &ReceivedMessage) -> bool {
        let Some(topic) = &self.retries.pop_topic else { return is_foreign_to_members(retry, self.group) };
        let namespace = broker.admin.client.routes.namespace();
        RetryFlag::of_topic(self.retries.queue.topic()) == RetryFlag::RetryV1
            && (is_foreign_to_pop(retry, self.group, &namespace.qualify(topic), namespace)
                || (self.is_shared && looks_sent_back(retry)))
    }

    async fn copy(&self, broker: &BrokerCaller, mut message: ReceivedMessage) -> Result<(), AdminError> {
        let client = &broker.admin.client;
        let target = if self.retries.pop_topic.is_some() {
            // A copy for members follows a failed attempt, and this attempt has not taken place.
            message.set_attempt(message.attempt() - 1);
            CopyTarget::Retry { delay_level: 1 }
        } else {
            CopyTarget::PopRetry { delay: Duration::ZERO, next_attempt: message.attempt() }
        };
        let Some(copy) = MessageCopy::new(&message, self.group, client.routes.namespace()).await else {
            return Err(
                broker.unreadable(format!("the message at offset {} has no body", message.queue_offset()))
            );
        };
        // POP reads retries only at the brokers of its topic, whereas members store them at any of theirs.
        let hosts = client.routes.brokers(message.topic());
        let is_read = self.retries.pop_topic.is_some() || hosts.iter().any(|host| host.name == broker.name);
        let other = hosts.first().filter(|_| !is_read);
        let other =
            other.map(|it| BrokerCaller::new(&broker.admin, &it.name, it.peer.clone(), broker.deadline()));
        let broker = other.as_ref().unwrap_or(broker);
        let sent = copy.send(&client.transport, &broker.name, &broker.peer, target, broker.options());
        sent.await.map_err(|error| broker.failure(error))
    }

    async fn commit(&self, broker: &BrokerCaller, offset: Option<i64>) -> Result<(), AdminError> {
        let Some(offset) = offset else { return Ok(()) };
        let queue = &self.retries.queue;
        let commit = CommitOffset {
            group: self.group.into(),
            topic: broker.admin.qualify(queue.topic()),
            queue_id: queue.id().cast_signed(),
            offset,
            broker: queue.broker().into(),
        };
        broker.offset(&commit).await.map(drop)
    }
}

/// Reads a page of a retry topic. A consumer's account need not allow the tools group, so the group in the
/// topic's name takes its place then.
async fn retry_page(
    broker: &BrokerCaller,
    queue: &MessageQueue,
    offset: i64,
) -> Result<QueuePage, AdminError> {
    match broker.page(queue, offset).await {
        Err(error) if error.has_status(code::NO_PERMISSION) => {
            let topic = broker.admin.qualify(queue.topic());
            broker.page_as(topic.trim_start_matches(RETRY_PREFIX), queue, offset).await
        }
        page => page,
    }
}
