//! Wraps a handler in `tower`'s rate limit and timeout layers. The handler's decision to dead-letter a
//! message survives both layers.

use std::{error::Error, num::NonZeroUsize, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, HandlerError, Message, MessageFilter, ReceivedMessage};
use tower::{ServiceBuilder, ServiceExt};

async fn bill(order: ReceivedMessage) -> Result<(), HandlerError> {
    let cents: u64 = str::from_utf8(order.body())?.parse().map_err(HandlerError::dead_letter)?;
    println!("billed {cents} cents");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = EmbeddedBroker::start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    let producer = client.producer("shop").build()?;
    for body in ["120", "no number"] {
        producer.send(Message::new("orders", body)).await?;
    }

    // The buffer lets all handlers share one rate limit. A layer's error, such as a timeout, causes a retry.
    // Time spent waiting in a layer counts against the handler's timeouts. To rate-limit a single consumer,
    // prefer its `max_rate` setting.
    let service = ServiceBuilder::new()
        .buffer(16)
        .rate_limit(100, Duration::from_secs(1))
        .timeout(Duration::from_secs(5))
        .map_err(HandlerError::into_boxed)
        .service_fn(bill);
    let consumer = client.group_consumer("billing").subscribe("orders", MessageFilter::All).build()?;
    let work = consumer.spawn(NonZeroUsize::try_from(16)?, move |order| service.clone().oneshot(order));

    let dead = broker.wait_for_stored("%DLQ%billing", 1, Duration::from_secs(30)).await;
    client.shutdown(Duration::from_secs(3)).await;
    work.await?;
    println!("gave up {:?} in its first attempt", dead?[0].body);
    Ok(())
}
