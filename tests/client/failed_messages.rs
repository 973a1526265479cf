//! Copies of failed messages at the embedded broker.

use std::{num::NonZeroUsize, time::Duration};

use rocketmq_client::{BrokerSelection, Client, Delay, EmbeddedBroker, GroupOptions, Message, MessageFilter};
use rocketmq_transport::test_support::steady_clock;

#[tokio::test]
async fn the_copies_of_a_delayed_message_lose_its_timer_and_end_as_a_dead_letter() -> anyhow::Result<()> {
    steady_clock();
    let broker = EmbeddedBroker::builder().topic("orders", 1).delay_levels([Duration::ZERO]).start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    let mut options = GroupOptions::default();
    options.retry_queues = 0;
    client.admin().create_group("billing", options, &BrokerSelection::All).await?.remove(0).result?;
    let message = Message::new("orders", "two apples").with_delay(Delay::After(Duration::from_millis(1)));
    let sent = client.producer("shop").build()?.send(message).await?;

    let member = client.group_consumer("billing").subscribe("orders", MessageFilter::All);
    let member = member.max_attempts(3).build()?;
    tokio::spawn(async move { member.run(NonZeroUsize::MIN, |_| async { Err("sold out") }).await });
    let letter = broker.wait_for_stored("%DLQ%billing", 1, Duration::from_secs(60)).await?.remove(0);
    assert_eq!(broker.stored_count("%RETRY%billing"), 2);
    assert_eq!(letter.unique_key.as_deref(), Some(sent.message_id()));
    let property = |name| letter.properties.get(name).map(String::as_str);
    assert_eq!(["RETRY_TOPIC", "TIMER_DELAY_MS", "DELAY"].map(property), [Some("orders"), None, None]);
    Ok(())
}
