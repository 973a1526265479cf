//! Submitted messages are stored in their order, each with its own sharding key.

use std::{collections::BTreeMap, net::SocketAddr};

use futures_util::future::try_join_all;
use rocketmq_client::{Compression, Message};
use rocketmq_tests::apache::Cluster;

use crate::support::setup::{
    BUDGET, cluster_for_consumers, cluster_of_version_four, producer, proxied, started,
};

/// Submits messages of seven keys, some of them compressed, and reads them with the Java client.
async fn check(cluster: &Cluster, namesrv: SocketAddr, topic: &str) {
    let producer = started(producer(namesrv).timeout(3 * BUDGET).compression(Compression::default())).await;
    let (key, mut pending) = (|number| format!("key-{}", number % 7), Vec::new());
    for number in 0..1_000 {
        let body = vec![b'x'; if number % 300 == 299 { 5_000 } else { 10 }];
        let message = Message::new(topic, body).with_flag(number).with_sharding_key(key(number));
        pending.push(producer.submit(message.expect("a valid key")).await.expect("a route"));
    }
    let receipts = try_join_all(pending).await.expect("a running broker");
    let (stored, mut last) = (cluster.dump(topic).expect("a running broker"), BTreeMap::new());
    assert_eq!(stored.len(), receipts.len());
    for message in stored {
        let (receipt, key) = (&receipts[message.flag as usize], key(message.flag));
        assert_eq!((receipt.message_id(), receipt.queue_offset()), (&*message.msg_id, message.queue_offset));
        match message.properties.get("__SHARDINGKEY") {
            Some(stored) => assert_eq!(*stored, key),
            // The proxy refuses the property of a single message.
            None => assert_eq!(topic, "submitted-NORMAL"),
        }
        if let Some((queue, number)) = last.insert(key, (message.queue_id, message.flag)) {
            assert_eq!((queue, number + 7), (message.queue_id, message.flag));
        }
    }
}

#[tokio::test]
async fn submitted_messages_keep_their_order_and_their_keys_in_both_versions() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("submitted", 2).unwrap();
        check(cluster, cluster.namesrv(), "submitted").await;
    }
}

#[tokio::test]
async fn submitted_messages_keep_their_order_behind_the_proxy() {
    let (cluster, proxy) = proxied();
    for message_type in ["NORMAL", "FIFO"] {
        let topic = format!("submitted-{message_type}");
        cluster.create_typed_topic(&topic, 2, message_type).unwrap();
        check(cluster, proxy, &topic).await;
    }
}
