//! Consumers that run in the background and report to an audit. Dropping the returned task ends one.

use rocketmq_client::{Client, PullConsumerBuilder, QueuePosition};
use tokio::task::JoinSet;

use crate::support::audit::Audit;

/// A pull consumer whose new group begins at the first message.
pub(crate) fn pull_from_start(client: &Client, group: &str, topic: &str) -> PullConsumerBuilder {
    client.pull_consumer(group, topic).start(QueuePosition::Earliest)
}

/// Handles and acks each message, until the first error.
pub(crate) fn pulling(consumer: PullConsumerBuilder, audit: &Audit) -> JoinSet<()> {
    let (consumer, audit) = (consumer.build().expect("the settings are valid"), audit.clone());
    JoinSet::from_iter([async move {
        loop {
            let message = consumer.receive().await.unwrap_or_else(|error| panic!("{error}"));
            audit.handled([message.message_id()]);
            message.ack();
        }
    }])
}

/// The same with POP.
#[cfg(feature = "slow")]
pub(crate) fn popping(consumer: rocketmq_client::PopConsumerBuilder, audit: &Audit) -> JoinSet<()> {
    let (consumer, audit) = (consumer.build().expect("the settings are valid"), audit.clone());
    JoinSet::from_iter([async move {
        let handle = |message: rocketmq_client::ReceivedMessage| {
            audit.handled([message.message_id()]);
            async { Ok::<_, std::io::Error>(()) }
        };
        consumer.run(8.try_into().expect("not zero"), handle).await.unwrap_or_else(|error| panic!("{error}"));
    }])
}
