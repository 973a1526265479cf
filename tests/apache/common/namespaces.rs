//! Namespaces, with the real broker and a Java client that has the same one.

use std::collections::BTreeSet;

use rocketmq_client::{Client, Message};
use rocketmq_tests::apache::run_java;

use crate::{
    pop::basics::{from_start, next, send},
    support::setup::cluster_for_consumers,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_java_client_with_the_same_namespace_uses_the_same_topics() {
    let cluster = cluster_for_consumers();
    let namesrv = cluster.namesrv().to_string();
    cluster.create_topic("tenant%orders", 1).expect("a running broker");
    let client = Client::builder().namesrv(&namesrv).namespace("tenant").build();
    let client = client.expect("the settings are valid");
    let mut ids = send(&client, [Message::new("orders", "from Rust")]).await;

    let printed = run_java("5.5.0", "Namespaced", &[&namesrv, "tenant", "orders"]);
    let printed = printed.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(printed.lines().collect::<Vec<_>>(), ["orders: from Rust", "orders: from Java"]);

    let consumer = from_start(&client, "readers", "orders").build().expect("the settings are valid");
    let mut bodies = BTreeSet::new();
    for _ in 0..2 {
        let delivery = next(&consumer).await;
        assert_eq!((delivery.topic(), delivery.queue().topic()), ("orders", "orders"));
        bodies.insert(delivery.body().to_vec());
        ids.remove(delivery.message_id());
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
    }
    assert_eq!(bodies, BTreeSet::from([b"from Java".to_vec(), b"from Rust".to_vec()]));
    assert!(ids.is_empty(), "{ids:?}");

    // A message that is delivered again is in the retry topic of the namespace.
    send(&client, [Message::new("orders", "again")]).await;
    for attempt in 1..=2 {
        let delivery = next(&consumer).await;
        assert_eq!((delivery.attempt(), delivery.topic()), (attempt, "orders"), "{delivery:?}");
        let settled = match attempt {
            1 => delivery.retry_after(std::time::Duration::from_secs(1)).await,
            _ => delivery.ack().await,
        };
        settled.unwrap_or_else(|error| panic!("{error}"));
    }
}
