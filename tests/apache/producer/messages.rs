//! Delayed messages, sharding keys and batches, with the real broker.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use rocketmq_client::{
    AutoBatch, CompressionFormat, Delay, Message, Resolution, SendOptions, UnknownMessage,
    transport::Certainty,
};
use rocketmq_tests::apache::{run_java, wait_for};
use sha2::{Digest, Sha256};

use crate::{
    pop::basics::{from_start, next, send},
    support::setup::{BUDGET, RESTART, client, cluster, cluster_for_consumers, cluster_of_version_four},
};

#[tokio::test(flavor = "multi_thread")]
async fn delayed_messages_are_stored_for_consumers_when_they_are_due() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("delayed", 1).expect("a running broker");
    let client = client(cluster);
    let delays = [Delay::Level(2), Delay::After(Duration::from_secs(3))];
    send(&client, delays.map(|delay| Message::new("delayed", format!("{delay:?}")).with_delay(delay))).await;
    let consumer = from_start(&client, "patient", "delayed").build().expect("the settings are valid");
    for _ in delays {
        let delivery = next(&consumer).await;
        let delayed = delivery.stored_at().duration_since(delivery.born_at()).expect("one clock");
        // The second level has five seconds. Timers are precise to a second.
        let least = if delivery.body().starts_with(b"Level") { 5 } else { 2 };
        assert!(delayed >= Duration::from_secs(least), "{delayed:?}: {delivery:?}");
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recalled_message_is_not_delivered_and_brokers_that_cannot_recall_say_why() {
    let consumers = cluster_for_consumers();
    consumers.create_topic("recalled", 1).expect("a running broker");
    let client_of_consumers = client(consumers);
    let producer = client_of_consumers.producer("recallers").timeout(BUDGET).build();
    let producer = producer.expect("the settings are valid");
    let mut handles = Vec::new();
    for (body, seconds) in [("recalled", 8), ("delivered", 10)] {
        let message = Message::new("recalled", body).with_delay(Delay::After(Duration::from_secs(seconds)));
        let receipt = producer.send(message).await.unwrap_or_else(|error| panic!("{error}"));
        handles.push(receipt.recall_handle().expect("a delay by time has a handle").to_owned());
    }
    producer.recall(&handles[0]).await.unwrap_or_else(|error| panic!("{error}"));
    let consumer = from_start(&client_of_consumers, "patient", "recalled").build();
    let delivery = next(&consumer.expect("the settings are valid")).await;
    assert_eq!(delivery.body(), "delivered");

    // Their brokers have the same name.
    for (cluster, reason, certainty) in [
        (cluster(), "recallMessageEnable", Certainty::Refused),
        (cluster_of_version_four(), "RocketMQ 5.3.2", Certainty::NotSent),
    ] {
        cluster.create_topic("recalled", 1).expect("a running broker");
        let producer = client(cluster).producer("recallers").timeout(BUDGET).build();
        let error = producer.expect("the settings are valid").recall(&handles[1]).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert_eq!(error.certainty(), certainty, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sharding_key_selects_the_queue_that_java_selects() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("by-key", 7).expect("a running broker");
    run_java("5.5.0", "ProduceInOrder", &[&cluster.namesrv().to_string(), "by-key", "10", "1"])
        .unwrap_or_else(|error| panic!("{error}"));
    let of_java: BTreeMap<_, _> = cluster
        .dump("by-key")
        .expect("a running broker")
        .into_iter()
        .map(|it| (it.body_sha256, it.queue_id))
        .collect();
    let own = (0..10).map(|key| {
        let message = Message::new("by-key", format!("{key} 0")).with_sharding_key(format!("key-{key}"));
        message.expect("a valid key")
    });
    send(&client(cluster), own).await;
    let all = cluster.dump("by-key").expect("a running broker");
    assert_eq!(all.len(), 20);
    for message in all {
        assert_eq!(of_java.get(&message.body_sha256), Some(&message.queue_id), "{message:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_with_a_key_are_read_by_apaches_consumer_in_their_order() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("own-order", 4).expect("a running broker");
    let client = client(cluster);
    let producer = client.producer("in-order").timeout(BUDGET).build().expect("the settings are valid");
    let mut sent = BTreeMap::<_, Vec<_>>::new();
    for number in 0..40 {
        let message = Message::new("own-order", number.to_string());
        let message = message.with_sharding_key(format!("key-{}", number % 5)).expect("a valid key");
        let receipt = producer.send(message).await.unwrap_or_else(|error| panic!("{error}"));
        sent.entry(receipt.queue().id().cast_signed()).or_default().push(receipt.message_id().to_owned());
    }
    let mut messages = cluster.dump("own-order").expect("a running broker");
    messages.sort_unstable_by_key(|message| message.queue_offset);
    let mut read = BTreeMap::<_, Vec<_>>::new();
    for message in messages {
        read.entry(message.queue_id).or_default().push(message.msg_id);
    }
    assert_eq!(read, sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_way_messages_are_read_by_apaches_consumer() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("one-way", 2).expect("a running broker");
    let producer =
        client(cluster).producer("one-way").timeout(BUDGET).build().expect("the settings are valid");
    let mut sent = BTreeSet::new();
    for number in 0..50 {
        let receipt = producer.send_oneway(Message::new("one-way", number.to_string())).await;
        sent.insert(receipt.unwrap_or_else(|error| panic!("{error}")).message_id().to_owned());
    }
    // The broker may still be reading them.
    let read = wait_for("one-way messages", BUDGET, || {
        let read = cluster.dump("one-way").expect("a running broker");
        let read: BTreeSet<_> = read.into_iter().map(|message| message.msg_id).collect();
        if read.len() < sent.len() { Err(format!("{} messages", read.len())) } else { Ok(read) }
    });
    assert_eq!(read.unwrap_or_else(|error| panic!("{error}")), sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_batch_are_read_by_apaches_consumer() {
    let cluster = cluster_for_consumers();
    let client = client(cluster);
    let producer = client.producer("batches").timeout(BUDGET).build().expect("the settings are valid");
    cluster.create_topic("batch-of-ours", 1).expect("a running broker");
    cluster.create_topic_of_batches("batch-in-batch-queue", 1).expect("a running broker");
    for topic in ["batch-of-ours", "batch-in-batch-queue"] {
        let messages: Vec<_> =
            (0..20).map(|number| Message::new(topic, number.to_string()).with_tag("fruit")).collect();
        let receipt = producer.send_batch(&messages, SendOptions::default()).await;
        let receipt = receipt.unwrap_or_else(|error| panic!("{error}"));
        let read = cluster.dump(topic).expect("a running broker");
        let read: Vec<_> = read.iter().map(|message| (&*message.msg_id, message.tags.as_deref())).collect();
        assert_eq!(read, receipt.message_ids().map(|id| (id, Some("fruit"))).collect::<Vec<_>>(), "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_shared_a_request_are_read_by_apaches_consumer_with_their_own_ids() {
    let cluster = cluster_for_consumers();
    let client = client(cluster);
    let producer = client.producer("sharing").timeout(BUDGET).auto_batch(AutoBatch::default());
    let producer = producer.build().expect("the settings are valid");
    cluster.create_topic("shared-requests", 1).expect("a running broker");
    cluster.create_topic_of_batches("shared-in-batch-queue", 1).expect("a running broker");
    for topic in ["shared-requests", "shared-in-batch-queue"] {
        let messages = (0..100).map(|number| Message::new(topic, number.to_string()).with_tag("fruit"));
        let receipts = join_all(messages.map(|message| producer.send(message))).await;
        let mut sent = Vec::new();
        for receipt in receipts {
            let receipt = receipt.unwrap_or_else(|error| panic!("{error}"));
            let message = UnknownMessage::new(topic, receipt.message_id());
            let copy = producer.resolve_unknown(message, BUDGET).await;
            let Ok(Resolution::Stored(copy)) = copy else { panic!("{copy:?}") };
            assert_eq!(copy.location(), receipt.location());
            sent.push((receipt.queue_offset(), receipt.message_id().to_owned()));
        }
        sent.sort_unstable();
        assert_eq!(sent.iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), (0..100).collect::<Vec<_>>());
        let read = cluster.dump(topic).expect("a running broker").into_iter();
        let read: Vec<_> = read.map(|message| (message.msg_id, message.tags)).collect();
        assert_eq!(
            read,
            sent.into_iter().map(|(_, id)| (id, Some("fruit".into()))).collect::<Vec<_>>(),
            "{topic}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_bodies_are_read_by_apaches_consumers_of_both_versions() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        let client = client(cluster);
        cluster.create_topic("compressed", 1).expect("a running broker");
        let mut sent = Vec::new();
        for format in [CompressionFormat::Zlib, CompressionFormat::Lz4, CompressionFormat::Zstd] {
            // The timeout includes the compression, which is slow in an unoptimised build on a busy machine.
            let producer = client.producer("compressing").timeout(RESTART);
            // The broker's limit applies to the compressed body.
            let producer = producer.max_message_size(5 << 20);
            let producer = producer.compression(format).build().expect("the settings are valid");
            // The last one has two blocks of LZ4.
            for length in [4_096, 100_000, (4 << 20) + 9] {
                let words = (0_u32..).flat_map(|number| format!("{format:?} {number} ").into_bytes());
                let body: Vec<_> = words.take(length).collect();
                let digest: String = Sha256::digest(&body).iter().map(|byte| format!("{byte:02x}")).collect();
                let receipt = producer.send(Message::new("compressed", body)).await;
                let receipt = receipt.unwrap_or_else(|error| panic!("{error}"));
                sent.push((receipt.message_id().to_owned(), length, digest));
            }
        }
        let read = cluster.dump("compressed").expect("a running broker");
        for message in &read {
            assert!(message.store_size < message.body_len * 3 / 4, "{message:?}");
        }
        let read = read.into_iter().map(|message| (message.msg_id, message.body_len, message.body_sha256));
        assert_eq!(read.collect::<Vec<_>>(), sent);
    }
}
