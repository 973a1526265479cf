//! Two members of a group share the queues of two topics. When one leaves, the other continues where it
//! stopped.

use std::{error::Error, num::NonZeroUsize, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, GroupConsumer, Message, MessageFilter};
use tokio::sync::mpsc;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = EmbeddedBroker::builder().topic("orders", 4).topic("refunds", 2).start().await?;
    // Each member gets its own client, as if it ran in a separate process.
    let client = || Client::builder().namesrv(broker.namesrv().as_str()).build();
    let (log, mut lines) = mpsc::unbounded_channel();
    let members = [join(&client()?, "first", log.clone()).await?, join(&client()?, "second", log).await?];

    let producer = client()?.producer("shop").build()?;
    for member in members {
        for (topic, customer) in [("orders", "ada"), ("orders", "bob"), ("refunds", "eve")] {
            producer.send(Message::new(topic, customer).with_sharding_key(customer)?).await?;
            println!("{}", lines.recv().await.ok_or("all members have ended")?);
        }
        // Waits for the handlers, commits, and hands the queues over.
        let report = member.shutdown(Duration::from_secs(10)).await;
        assert_eq!(report.uncommitted, 0);
    }
    Ok(())
}

async fn join(
    client: &Client,
    name: &'static str,
    log: mpsc::UnboundedSender<String>,
) -> Result<GroupConsumer, Box<dyn Error>> {
    let member = client
        .group_consumer("billing")
        .subscribe("orders", MessageFilter::All)
        .subscribe("refunds", MessageFilter::All)
        // Each customer's messages are processed in order. Different customers are processed concurrently.
        .ordered_by_key()
        .on_assigned(move |queues| println!("{name} takes {} queues", queues.len()))
        .build()?;
    member.start().await?;

    let work = member.spawn(NonZeroUsize::try_from(16)?, move |message| {
        let log = log.clone();
        let line = format!("{name} has processed {:?} from {}", message.body(), message.topic());
        async move { log.send(line) }
    });
    tokio::spawn(async move {
        if let Err(error) = work.await {
            eprintln!("{name} has failed: {error}");
        }
    });
    Ok(member)
}
