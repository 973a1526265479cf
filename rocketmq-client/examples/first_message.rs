//! Sends a message and receives it.

use std::{error::Error, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, Message, MessageFilter};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // This example runs an in-process broker. To use a real cluster, only change the name server address.
    let broker = EmbeddedBroker::start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;

    // The first message creates the topic, if the brokers allow that.
    let producer = client.producer("shop").build()?;
    let receipt = producer.send(Message::new("orders", "two apples").with_tag("fruit")).await?;
    println!("{} is stored in {}", receipt.message_id(), receipt.queue());

    // A new group starts at the oldest stored message.
    let consumer = client.group_consumer("billing").subscribe("orders", MessageFilter::All).build()?;
    let order = consumer.receive().await?;
    println!("received {:?}", String::from_utf8_lossy(order.body()));
    // Without the ack, the message would be delivered again.
    order.ack();

    client.shutdown(Duration::from_secs(3)).await;
    broker.close().await;
    Ok(())
}
