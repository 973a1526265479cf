//! A consumer whose application holds its messages and stops receiving must not block the client's other
//! consumers.

use std::sync::Arc;

use rocketmq_client::{Client, Message, PopConsumer};
use rocketmq_tests::apache::{Cluster, run_java};
use tokio::{sync::Semaphore, task::JoinSet};

use crate::{
    pop::basics::{PATIENCE, from_start, next, send},
    support::{
        relay::client_without_topic_settings,
        setup::{BUDGET, cluster_for_consumers},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_full_window_of_batches_that_nobody_reads_blocks_no_ack_heartbeat_or_send() {
    let cluster = cluster_for_consumers();
    cluster.create_topic_of_batches("kept", 1).expect("a running broker");
    cluster.create_topic("acked", 4).expect("a running broker");
    cluster.create_topic("sent", 4).expect("a running broker");
    send_batches(cluster, "kept");
    let client = client_without_topic_settings(cluster);
    send(&client, (0..ACKS).map(|number| Message::new("acked", number.to_string()))).await;

    // Its batch does not expire, however long the acks take.
    let idle = from_start(&client, "idle", "kept").max_buffered(1).invisible_time(10 * PATIENCE);
    let idle = idle.build().expect("the settings are valid");
    let _held = next(&idle).await;
    let busy = from_start(&client, "busy", "acked").build().expect("the settings are valid");
    let sends = (0..SENDS).map(|number| Message::new("sent", number.to_string()));
    tokio::join!(ack_all(&busy), send(&client, sends));
    // A new group is registered with a heartbeat.
    let _joined = client.producer("joined-later").build().expect("the settings are valid");
    cluster.wait_for_heartbeat("joined-later").unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(client.usage().peers.len(), 2, "one name server and one broker");
    assert_eq!(delivered(&client, "idle", "kept").await, i64::from(BATCH_SIZE), "the buffer holds one batch");
}

/// Receives and acks [`ACKS`] messages.
async fn ack_all(consumer: &PopConsumer) {
    let left = Arc::new(Semaphore::new(ACKS));
    let work = || {
        let (consumer, left) = (consumer.clone(), Arc::clone(&left));
        async move {
            while let Ok(permit) = left.try_acquire() {
                permit.forget();
                next(&consumer).await.ack().await.unwrap_or_else(|error| panic!("{error}"));
            }
        }
    };
    (0..WORKERS).map(|_| work()).collect::<JoinSet<_>>().join_all().await;
}

/// The number of messages that the broker has delivered to `group`, by the offsets of the group.
async fn delivered(client: &Client, group: &str, topic: &str) -> i64 {
    let offsets = client.offsets().timeout(BUDGET);
    let queues = offsets.queues(topic).await.expect("the topic exists");
    let committed = offsets.committed(group, queues).await.into_iter();
    committed.map(|(_, offset)| offset.expect("an offset").unwrap_or_default()).sum()
}

fn send_batches(cluster: &Cluster, topic: &str) {
    let (name_server, size) = (cluster.namesrv().to_string(), BATCH_SIZE.to_string());
    let sent = run_java("5.5.0", "ProduceBatches", &[&name_server, topic, BATCHES, &size]);
    sent.unwrap_or_else(|error| panic!("{error}"));
}

const BATCHES: &str = "10";
const BATCH_SIZE: u32 = 1_000;
const ACKS: usize = 10_000;
const SENDS: usize = 100;
const WORKERS: usize = 32;
