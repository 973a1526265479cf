//! Sends from many tasks and several producers that share one client, and so one connection to each broker.

use std::{error::Error, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, Message};
use tokio::task::JoinSet;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = EmbeddedBroker::builder().brokers(2).topic("orders", 4).topic("invoices", 4).start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;

    // Use one producer for each kind of work, each with its own settings.
    let orders = client.producer("orders").build()?;
    let invoices = client.producer("invoices").timeout(Duration::from_secs(10)).build()?;

    // Producers are cheap to clone. Each task gets a clone, and their sends run concurrently.
    let mut tasks = JoinSet::new();
    for number in 0..100 {
        let orders = orders.clone();
        let invoices = invoices.clone();
        tasks.spawn(async move {
            orders.send(Message::new("orders", format!("order {number}"))).await?;
            invoices.send(Message::new("invoices", format!("invoice {number}"))).await
        });
    }
    while let Some(sent) = tasks.join_next().await {
        sent??;
    }
    println!("{} orders, {} invoices", broker.stored_count("orders"), broker.stored_count("invoices"));

    let brokers: Vec<_> = broker.brokers().map(|(_, peer)| peer.clone()).collect();
    for peer in client.usage().peers.iter().filter(|usage| brokers.contains(&usage.peer)) {
        println!("{}: {} connection", peer.peer, peer.connections);
        assert_eq!(peer.connections, 1);
    }
    // This also shuts the producers down.
    client.shutdown(Duration::from_secs(3)).await;
    Ok(())
}
