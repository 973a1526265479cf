//! The messages of a batch keep their own ids, tags and properties, in every kind of topic.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use rocketmq_client::{AutoBatch, Message, MessageFilter, Producer, Resolution, SendOptions, UnknownMessage};

use crate::{
    pop::basics::{from_start, next},
    support::setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four, producer, started},
};

/// Sends 100 messages in automatic batches and 100 in an explicit one, red and green in turn. Returns their
/// ids.
async fn send(producer: &Producer, topic: &str) -> Vec<String> {
    let message = |colour| Message::new(topic, "apple").with_tag(colour).with_property("colour", colour);
    let messages = ["red", "green"].repeat(50).into_iter().map(message);
    let messages: Vec<_> = messages.collect::<Result<_, _>>().expect("valid properties");
    let receipts = join_all(messages.iter().map(|message| producer.send(message.clone()))).await;
    let batch = producer.send_batch(&messages, SendOptions::default()).await.expect("a running broker");
    let ids = receipts.iter().map(|receipt| receipt.as_ref().expect("a running broker").message_id());
    ids.chain(batch.message_ids()).map(str::to_owned).collect()
}

#[tokio::test]
async fn filters_and_queries_find_each_message_of_a_batch_in_a_batch_queue() {
    let (cluster, topic) = (cluster_for_consumers(), "filtered-batches");
    cluster.create_topic_of_batches(topic, 1).expect("a running broker");
    let producer = started(producer(cluster.namesrv()).auto_batch(AutoBatch::default())).await;
    let (ids, client) = (send(&producer, topic).await, client(cluster));
    let red: BTreeSet<_> = ids.iter().step_by(2).cloned().collect();
    for (group, filter) in [
        ("batches-by-tag", MessageFilter::tags(["red"])),
        ("batches-by-property", MessageFilter::Sql("colour = 'red'".into())),
    ] {
        let consumer = from_start(&client, group, topic).ordered().filter(filter).build().unwrap();
        let mut received = BTreeSet::new();
        while received.len() < red.len() {
            let delivery = next(&consumer).await;
            received.insert(delivery.message_id().to_owned());
            delivery.ack().await.unwrap();
        }
        assert_eq!(received, red, "{group}");
    }
    for id in [&ids[99], &ids[199]] {
        let found = producer.resolve_unknown(UnknownMessage::new(topic, id.as_str()), BUDGET).await;
        assert!(matches!(found, Ok(Resolution::Stored(_))), "{found:?}");
    }
    let of_java = cluster.dump(topic).expect("a running broker").into_iter().map(|message| message.msg_id);
    assert_eq!(BTreeSet::from_iter(of_java), BTreeSet::from_iter(ids));
}

#[tokio::test]
async fn the_messages_of_a_batch_keep_their_ids_at_version_four() {
    let (cluster, topic) = (cluster_of_version_four(), "batch-ids");
    cluster.create_topic(topic, 1).expect("a running broker");
    let ids = send(&started(producer(cluster.namesrv()).auto_batch(AutoBatch::default())).await, topic).await;
    let of_java = cluster.dump(topic).expect("a running broker").into_iter().map(|message| message.msg_id);
    let of_java = BTreeSet::from_iter(of_java);
    assert_eq!(of_java.len(), ids.len());
    assert_eq!(of_java, BTreeSet::from_iter(ids));
}

/// A broker looks for a priority in the header of a request, and not in the entries of a batch.
#[tokio::test]
async fn a_priority_takes_effect_with_automatic_batches() {
    let (cluster, topic) = (cluster_for_consumers(), "dispatched");
    cluster.create_topic(topic, 4).expect("a running broker");
    let producer = started(producer(cluster.namesrv()).auto_batch(AutoBatch::default())).await;
    let message = |name, value| Message::new(topic, "apple").with_property(name, value).unwrap();
    let priorities = ["3", "0", "2"].map(|priority| message("_SYS_MSG_PRIORITY_", priority));
    let receipts = join_all(priorities.map(|message| producer.send(message))).await;
    let queues = Vec::from_iter(receipts.into_iter().map(|receipt| receipt.unwrap().queue().id()));
    assert_eq!(queues, [3, 0, 2]);
}
