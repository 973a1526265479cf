//! Producers and pull consumers behind Apache's proxy.

use std::{collections::BTreeSet, net::SocketAddr, num::NonZeroU16, time::Duration};

use futures_util::future::join_all;
use rocketmq_client::{
    AutoBatch, BrokerSelection, CompressionFormat, Delay, Message, MessageFilter, ProducerBuilder,
    SendOptions, TopicMessageType, TopicOptions,
};
use rocketmq_transport::Certainty;

use crate::{
    pop::basics::send,
    support::{
        applications::{pull_from_start, pulling},
        audit::Audit,
        setup::{BUDGET, client, client_at, producer, proxied, started},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_every_kind_of_send_are_pulled() {
    let ((cluster, proxy), topic) = (proxied(), "proxied");
    create(topic, TopicMessageType::Normal).await;
    let (client, audit) = (client_at(proxy), Audit::new(topic));
    let _consumer = pulling(pull_from_start(&client, topic, topic), &audit);
    let messages = vec![Message::new(topic, "apples ".repeat(1_000)); 5];
    let kinds: [fn(ProducerBuilder) -> ProducerBuilder; 5] = [
        |plain| plain,
        |plain| plain.auto_batch(AutoBatch::default()),
        |plain| plain.compression(CompressionFormat::Zlib),
        |plain| plain.compression(CompressionFormat::Lz4),
        |plain| plain.compression(CompressionFormat::Zstd),
    ];
    for kind in kinds {
        let producer = started(kind(producer(proxy))).await;
        for receipt in join_all(messages.iter().map(|message| producer.send(message.clone()))).await {
            audit.sent([receipt.unwrap().message_id()]);
        }
    }
    let producer = started(producer(proxy)).await;
    audit.sent(producer.send_batch(&messages, SendOptions::default()).await.unwrap().message_ids());
    audit.sent([producer.send_oneway(messages[0].clone()).await.unwrap().message_id()]);
    audit.assert_complete(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_messages_are_pulled_unless_they_are_recalled() {
    let ((cluster, proxy), topic) = (proxied(), "proxied-delay");
    create(topic, TopicMessageType::Delay).await;
    let (client, audit) = (client_at(proxy), Audit::new(topic));
    let delayed = |delay| Message::new(topic, "later").with_delay(delay);
    let after = |seconds| delayed(Delay::After(Duration::from_secs(seconds)));
    audit.sent(send(&client, [delayed(Delay::Level(1))]).await);
    let producer = started(producer(proxy)).await;
    let recalled = producer.send(after(8)).await.unwrap();
    producer.recall(recalled.recall_handle().expect("a delay by time has a handle")).await.unwrap();
    audit.sent(send(&client, [after(10)]).await);
    let _consumer = pulling(pull_from_start(&client, topic, topic), &audit);
    audit.assert_complete(cluster).await;
    assert_eq!(audit.unexpected(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sharding_key_selects_one_queue_of_normal_and_fifo_topics() {
    let (cluster, proxy) = proxied();
    for (topic, message_type) in
        [("proxied-keys", TopicMessageType::Normal), ("proxied-fifo", TopicMessageType::Fifo)]
    {
        create(topic, message_type).await;
        let audit = Audit::new(topic);
        let keyed = || Message::new(topic, "event").with_sharding_key("customer-17").unwrap();
        // Each kind of send has a client that does not know the type yet.
        let [single, batch, oneway] = [(); 3].map(|()| producer(proxy).build().unwrap());
        let mut queues = BTreeSet::new();
        for _ in 0..2 {
            let single = single.send(keyed()).await.unwrap();
            let batch = batch.send_batch(&[keyed(), keyed()], SendOptions::default()).await.unwrap();
            let oneway = oneway.send_oneway(keyed()).await.unwrap();
            audit.sent(batch.message_ids().chain([single.message_id(), oneway.message_id()]));
            queues.extend([single.queue().id(), batch.queue().id(), oneway.queue().id()]);
        }
        assert_eq!(queues.len(), 1);
        let _consumer = pulling(pull_from_start(&client_at(proxy), topic, topic), &audit);
        audit.assert_complete(cluster).await;
    }
    assert_refuses_plain_messages(proxy, "proxied-fifo", "FIFO").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_keeps_its_type_if_other_settings_change() {
    let (cluster, proxy) = proxied();
    create("proxied-typed", TopicMessageType::Transaction).await;
    let admin = client(cluster).admin().timeout(BUDGET);
    admin.create_topic("proxied-typed", NonZeroU16::MIN, &BrokerSelection::All).await.unwrap();
    assert_refuses_plain_messages(proxy, "proxied-typed", "TRANSACTION").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_consumer_gets_the_messages_that_match_its_tag_or_expression() {
    let ((cluster, proxy), topic) = (proxied(), "proxied-filters");
    cluster.create_typed_topic(topic, 1, "NORMAL").expect("a running broker");
    let client = client_at(proxy);
    let five = |colour| {
        vec![Message::new(topic, "apple").with_tag(colour).with_property("colour", colour).unwrap(); 5]
    };
    send(&client, five("green")).await;
    let red = send(&client, five("red")).await;
    for (group, filter) in [
        ("proxied-tag", MessageFilter::tags(["red"])),
        ("proxied-sql", MessageFilter::Sql("colour = 'red'".into())),
    ] {
        let audit = Audit::new(group);
        audit.sent(&red);
        let _consumer = pulling(pull_from_start(&client, group, topic).filter(filter), &audit);
        audit.assert_complete(cluster).await;
        assert_eq!(audit.unexpected(), 0, "{group}");
    }
}

async fn assert_refuses_plain_messages(proxy: SocketAddr, topic: &str, message_type: &str) {
    let error = started(producer(proxy))
        .await
        .send(Message::new(topic, "plain"))
        .await
        .expect_err("it has another type");
    assert!(error.to_string().contains(&format!("expected type is {message_type}")), "{error}");
    assert_eq!(error.certainty(), Certainty::Refused);
}

/// Creates a topic with our client, at the broker itself.
async fn create(topic: &str, message_type: TopicMessageType) {
    let admin = client(proxied().0).admin().timeout(BUDGET);
    let mut options = TopicOptions::from(NonZeroU16::new(4).expect("not zero"));
    options.message_type = Some(message_type);
    admin.create_topic(topic, options, &BrokerSelection::All).await.expect("a running broker");
    proxied().0.wait_for_route(topic, |_| true).expect("the broker registers the topic");
}
