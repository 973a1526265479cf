use std::{error::Error, io, num::NonZeroUsize, time::Duration};
use rocketmq_client::{Client, HandlerError, MessageFilter, QueuePosition, ReceivedMessage};

trait Prices: Clone + Send + Sync + 'static {
    /// Writes all rows in their order, or none.
    fn upsert(&self, rows: &[(String, u64)]) -> impl Future<Output = io::Result<()>> + Send;
}

async fn import(batch: Vec<ReceivedMessage>, prices: impl Prices) -> Result<(), HandlerError> {
    let (mut rows, mut poison) = (Vec::new(), None);
    for (index, message) in batch.iter().enumerate() {
        match serde_json::from_slice(message.body()) {
            Ok(row) => rows.push(row),
            Err(error) => {
                poison = Some((index, HandlerError::dead_letter(error))); // a retry would not help
                break; // an ordered consumer redelivers the rest
            }
        }
    }
    prices.upsert(&rows).await?;
    HandlerError::for_messages(poison) // `Ok` if there is none
}

/// Producers set the product as the sharding key.
async fn serve(client: &Client, prices: impl Prices) -> Result<(), Box<dyn Error>> {
    let consumer = client.group_consumer("import").subscribe("prices", MessageFilter::All);
    let consumer = consumer.ordered().start(QueuePosition::Earliest).build()?;
    // Four batches at a time, each with 100 messages or what has arrived within 50 ms.
    let (batches, size, wait) = (NonZeroUsize::try_from(4)?, NonZeroUsize::try_from(100)?, Duration::from_millis(50));
    consumer.spawn_batches(batches, size, wait, move |batch| import(batch, prices.clone())).await?;
    Ok(())
}
