//! The handle of a producer.

use std::{fmt, sync::Arc};

use super::state::ProducerState;

/// Sends messages. A handle is cheap to clone.
///
/// Each send has one budget for the route lookup, all attempts and the pauses between them. An attempt that did not
/// reach the broker, or that the broker refused, is followed by one at another broker. An attempt whose outcome is
/// unknown is repeated only if [`Duplicates`](crate::Duplicates) allows it.
///
/// Sends use healthy brokers in turn. A broker that does not respond for 550 ms, or cannot be connected to, is used
/// last until it responds again; it is probed every 2 s. A broker that does not accept messages is used last for 2 s,
/// and for up to 30 s if this recurs. The `Debug` text lists both kinds. A broker that is much slower than another one
/// gets only single sends, at least one every 30 s. No broker is excluded if no other one can take the message.
///
/// A producer can be used from several runtimes at the same time, for example in a static. Its connections, heartbeats
/// and lookups run in one of them, which [`ProducerBuilder::runtime`](crate::ProducerBuilder::runtime) sets. If that
/// runtime ends, they continue in the runtime of the next use, as those of a
/// [`Transport`](rocketmq_transport::Transport) do. Budgets and the bound of a shutdown use the clock of the runtime of
/// the caller.
///
/// The drop of the last handle ends the connections and tasks, unless the [`Client`](crate::Client) has other handles
/// or producers.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use rocketmq_client::{Client, Message};
///
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
/// let producer = client.producer("orders").build()?;
/// let receipt = producer.send(Message::new("orders", "two apples")).await?;
/// println!("{} is at {}", receipt.message_id(), receipt.queue());
/// client.shutdown(Duration::from_secs(3)).await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Producer(pub(super) Arc<ProducerState>);

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ProducerState { client, member, .. } = &*self.0;
        let mut producer = f.debug_struct("Producer");
        producer.field("group", member.group()).field("asked_last", &client.brokers.unhealthy());
        producer.finish_non_exhaustive()
    }
}
