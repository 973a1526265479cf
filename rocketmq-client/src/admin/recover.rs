//! Moving stranded retries on an operator's request.

use rocketmq_transport::RequestDeadline;

use super::{
    brokers::BrokerSelection,
    error::AdminError,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome},
};
use crate::retry_topics::{
    recovery::{Recovery, RetryQueue},
    stranded::StrandedRetries,
    topic::RetryTopic,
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
                broker.recover(group, retries).await?;
                broker.renew();
            }
            Ok(())
        };
        Ok(self.fan_out(self.targets(&brokers, deadline).await?, deadline, recover).await)
    }
}

impl BrokerCaller {
    async fn recover(&self, group: &str, retries: &StrandedRetries) -> Result<(), AdminError> {
        let client = &*self.admin.client;
        let topic = &RetryTopic::holding(retries, group, client.routes.namespace());
        let queue = &retries.queue;
        // The operator's choice counts as the group's use of the queue.
        let owner = topic.owner(self.queue(&topic.name, queue.id().cast_signed()), true).await;
        let owner = owner.map_err(|error| self.failure(error))?;
        let from = RetryQueue { client, topic, queue, master: &self.peer, timeout: self.admin.timeout };
        let recovery = Recovery { from, retries, owner, is_received: &|_| true };
        recovery.run().await.map(drop).map_err(AdminError::Broker)
    }
}
