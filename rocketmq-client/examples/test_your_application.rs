//! Tests an application with the embedded broker: what it sends, and what it does when brokers fail.
//!
//! In a real application, the two test functions below would be marked `#[tokio::test]`. They can run in
//! parallel, since each starts its own broker on free ports.

use std::error::Error;

use rocketmq_client::{Client, EmbeddedBroker, FaultSite, Message, Producer, SendError};

/// The application: it takes orders, and keeps those that it could not send.
struct Shop {
    producer: Producer,
    kept: Vec<String>,
}

impl Shop {
    async fn order(&mut self, what: &str) -> Result<(), SendError> {
        let message = Message::new("orders", what.to_owned()).with_tag("web");
        let sent = self.producer.send(message).await;
        if sent.is_err() {
            self.kept.push(what.to_owned());
        }
        sent.map(drop)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    an_order_is_sent_with_its_tag().await?;
    an_order_survives_one_busy_broker_and_is_kept_if_both_are_busy().await?;
    println!("both tests have passed");
    Ok(())
}

/// Starts a broker with the application's topic, and connects the application to it.
async fn start() -> Result<(EmbeddedBroker, Shop), Box<dyn Error>> {
    let broker = EmbeddedBroker::builder().brokers(2).topic("orders", 1).start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    let producer = client.producer("shop").build()?;
    Ok((broker, Shop { producer, kept: Vec::new() }))
}

async fn an_order_is_sent_with_its_tag() -> Result<(), Box<dyn Error>> {
    let (broker, mut shop) = start().await?;
    shop.order("two apples").await?;

    // The stored messages can be read without a consumer.
    let stored = broker.stored("orders");
    assert_eq!(stored.len(), 1);
    assert_eq!((&stored[0].body[..], stored[0].tag.as_deref()), (&b"two apples"[..], Some("web")));
    Ok(())
}

async fn an_order_survives_one_busy_broker_and_is_kept_if_both_are_busy() -> Result<(), Box<dyn Error>> {
    let (broker, mut shop) = start().await?;
    // Inject a fault: sends (request code 310) get status 2 (busy). `rmq broker --help` lists the other
    // faults.
    let busy = || "code=310,answer=2:busy".parse();
    broker.set_faults(FaultSite::Broker(0), [busy()?])?;
    for order in ["apples", "pears", "plums"] {
        shop.order(order).await?;
    }
    assert_eq!(broker.stored_count("orders"), 3);

    broker.set_faults(FaultSite::EveryBroker, [busy()?])?;
    let error = shop.order("figs").await.expect_err("no broker takes it");
    println!("as expected: {error}");
    assert_eq!(shop.kept, ["figs"]);
    assert!(broker.faults_struck(FaultSite::EveryBroker)? >= 2);
    Ok(())
}
