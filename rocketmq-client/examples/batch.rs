//! Sends a list of messages that is too long for one request, and reports each request's outcome.

use std::{error::Error, time::Duration};

use rocketmq_client::{BatchLimits, Client, EmbeddedBroker, Message, SendOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = EmbeddedBroker::builder().topic("lines", 4).start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    let producer = client.producer("importer").build()?;

    let lines: Vec<_> = (0..2_500).map(|number| Message::new("lines", format!("line {number}"))).collect();
    for sent in producer.send_batches(&lines, BatchLimits::default(), SendOptions::default()).await? {
        match sent.result {
            Ok(receipt) => {
                let queue = receipt.queue();
                let offset = receipt.queue_offset();
                println!("messages {:?} are in {queue}, from offset {offset} on", sent.messages);
            }
            // With `Certainty::Unknown`, the broker may have stored all of these messages.
            Err(error) => println!("messages {:?}, {}: {error}", sent.messages, error.certainty()),
        }
    }
    client.shutdown(Duration::from_secs(3)).await;
    println!("{} messages are stored", broker.stored_count("lines"));
    broker.close().await;
    Ok(())
}
