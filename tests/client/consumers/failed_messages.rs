//! Failed messages at brokers that would lose their send-backs.

use std::{num::NonZeroUsize, time::Duration};

use rocketmq_client::{
    BrokerSelection, Client, Delay, EmbeddedBroker, GroupOptions, HandlerError, Message, MessageDelivery,
    MessageFilter,
};
use rocketmq_transport::test_support::{LogSink, steady_clock};
use tokio::time::{Instant, sleep};

use crate::{
    pull::scripted::{SECOND, builder, pull, receive},
    support::network::{COMMITTED, GROUP_SETTINGS, MS, Network, ONE_BROKER, PULL, Reply, STORED, answer},
};

const ALL_GROUP_SETTINGS: i32 = 201;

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

#[tokio::test(start_paused = true)]
async fn a_change_of_the_retry_queues_is_logged_where_send_backs_have_relied_on_an_earlier_reading() {
    const BEFORE: &str = r#"{"subscriptionGroupTable":{"audit":{"retryQueueNums":1}}}"#;
    for (after, line) in [
        (r#"{"subscriptionGroupTable":{"audit":{"retryQueueNums":0}}}"#, Some("the group has lost")),
        (r#"{"subscriptionGroupTable":{"audit":{"retryQueueNums":4}}}"#, Some("the group has more")),
        (BEFORE, None),
    ] {
        let (log, network, change) = (LogSink::install(), Network::default(), Instant::now() + SECOND);
        network.name_server(ONE_BROKER);
        network.peer("a:1", move |request, _| match request.code().0 {
            PULL => pull(request, 0, 2),
            COMMITTED => Reply::Offset(MS, 0),
            GROUP_SETTINGS => answer(3, "request type 352 not supported"),
            ALL_GROUP_SETTINGS => Reply::Body(MS, if Instant::now() < change { BEFORE } else { after }),
            _ => STORED,
        });
        let consumer = builder(&network.client()).commit_interval(Duration::MAX).build().unwrap();
        for message in [receive(&consumer).await, receive(&consumer).await] {
            message.settle(Err(HandlerError::dead_letter("invalid"))).await.unwrap();
            sleep(11 * SECOND).await;
        }
        let logged = log.lines().into_iter().find(|line| line.fields.contains_key("within_ms"));
        assert_eq!(logged.as_ref().map(|logged| &logged.message[..18]), line);
    }
}
