//! Sends requests and waits for their replies.

use std::{error::Error, time::Duration};

use rocketmq_client::{
    Client, EmbeddedBroker, Message, MessageFilter, RequestError, SendOptions, transport::RequestDeadline,
};

/// Replies to each request with the price of a fruit. Normally this would run in another process.
async fn reply_to_all(client: Client) -> Result<(), Box<dyn Error + Send + Sync>> {
    let consumer = client.group_consumer("prices").subscribe("price-requests", MessageFilter::All).build()?;
    let producer = client.producer("prices").build()?;
    loop {
        let request = consumer.receive().await?;
        match &request.body()[..] {
            b"apple" => drop(producer.reply(&request, "12 cents").await?),
            // This request never gets a reply.
            _ => println!("no price for {}", String::from_utf8_lossy(request.body())),
        }
        request.ack();
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = EmbeddedBroker::builder().topic("price-requests", 1).start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    tokio::spawn(reply_to_all(client.clone()));

    // The producer's timeout covers both the request and its reply.
    let producer = client.producer("shop").timeout(Duration::from_secs(10)).build()?;
    let reply = producer.request(Message::new("price-requests", "apple"), SendOptions::default()).await?;
    println!("an apple costs {}", String::from_utf8_lossy(reply.body()));

    let mut options = SendOptions::default();
    options.deadline = Some(RequestDeadline::after(Duration::from_secs(3)));
    match producer.request(Message::new("price-requests", "stone"), options).await {
        Ok(_) => return Err("nobody sells stones".into()),
        // The broker stored the request, so a consumer may have processed it.
        Err(RequestError::NoReply(request)) => println!("no reply to {}", request.receipt().message_id()),
        Err(error) => return Err(error.into()),
    }
    client.shutdown(Duration::from_secs(3)).await;
    Ok(())
}
