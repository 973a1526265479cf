use std::{error::Error, io};
use rocketmq_client::{Message, Producer, ProducerBuilder, ReceivedMessage, SendOptions, TransactionState};

trait Database: Clone + Send + Sync + 'static {
    /// In one database transaction: inserts the order, and (id, true) into the outbox. Fails if the id
    /// exists.
    fn store(&self, id: &str, order: &str) -> impl Future<Output = io::Result<()>> + Send;
    /// At the primary database: inserts (id, false) unless the id exists, commits, and reads `committed`.
    fn decide(&self, id: &str) -> impl Future<Output = io::Result<bool>> + Send;
}

async fn check(message: ReceivedMessage, database: impl Database) -> TransactionState {
    match database.decide(message.message_id()).await {
        Ok(true) => TransactionState::Commit,
        Ok(false) => TransactionState::Rollback,
        Err(_) => TransactionState::Unknown, // the broker asks again
    }
}

/// Each instance calls this once with `client.producer("shop")`, and keeps the producer as long as it runs.
async fn start(builder: ProducerBuilder, database: impl Database) -> Result<Producer, Box<dyn Error>> {
    let producer = builder.topics(["orders"]).transaction_checker(move |message| check(message, database.clone())).build()?;
    producer.start().await?;
    Ok(producer)
}

async fn place(order: &str, producer: &Producer, database: &impl Database) -> Result<(), Box<dyn Error>> {
    let message = Message::new("orders", order.to_owned());
    let transaction = producer.begin_transaction(message, SendOptions::default()).await?;
    database.store(transaction.receipt().message_id(), order).await?; // an error leaves the decision to the checker
    if let Err(error) = transaction.commit().await {
        tracing::warn!(%error, "the order is placed, and its message follows at the broker's check");
    }
    Ok(())
}
