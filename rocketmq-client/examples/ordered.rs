//! Sends events for several customers, and receives each customer's events in order.

use std::{collections::BTreeMap, error::Error, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, Message, MessageFilter};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = EmbeddedBroker::builder().topic("events", 4).start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;

    let producer = client.producer("shop").build()?;
    for event in ["ordered", "paid", "shipped"] {
        for customer in ["ada", "bob", "eve"] {
            // Messages with the same key go to the same queue. Awaiting each send keeps them in order.
            let event = Message::new("events", event).with_tag(customer).with_sharding_key(customer)?;
            producer.send(event).await?;
        }
    }

    // Every consumer in the group must set `ordered`. A message is only delivered after the previous one in
    // its queue is acked.
    let consumer =
        client.group_consumer("history").subscribe("events", MessageFilter::All).ordered().build()?;
    let mut history: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for _ in 0..9 {
        let event = consumer.receive().await?;
        let customer = event.tag().unwrap_or_default().to_owned();
        history.entry(customer).or_default().push(String::from_utf8(event.body().to_vec())?);
        event.ack();
    }
    for (customer, events) in history {
        println!("{customer}: {}", events.join(", "));
        assert_eq!(events, ["ordered", "paid", "shipped"]);
    }

    client.shutdown(Duration::from_secs(3)).await;
    Ok(())
}
