//! Groups of Apache's push consumer that continue with ours.

use std::{collections::BTreeSet, time::Duration};

use rocketmq_client::{Message, QueuePosition};
use rocketmq_tests::apache::run_java;
use tokio::time::{sleep, timeout};

use crate::{
    consumer::{PATIENCE, from_start, next, send},
    setup::{BUDGET, client, cluster_for_consumers},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_group_of_apaches_push_consumer_continues_with_ours_and_its_retries_can_be_pulled() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("replaced", 4).expect("a running broker");
    let client = client(cluster);
    let texts = |texts: [&str; 3]| BTreeSet::from(texts.map(str::to_owned));
    send(&client, ["one", "two", "later"].map(|body| Message::new("replaced", body))).await;
    let printed = run_java("5.5.0", "Push", &[&cluster.namesrv().to_string(), "replaced", "replaced", "3"]);
    let printed = printed.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(printed.lines().map(str::to_owned).collect::<BTreeSet<_>>(), texts(["one", "two", "later"]));

    // Java's commit is one-way.
    let offsets = client.offsets().timeout(BUDGET);
    let queues = offsets.queues("replaced").await.expect("the topic exists");
    let committed = async || {
        let all =
            offsets.committed("replaced", queues.clone()).await.into_complete().expect("a running broker");
        all.iter().filter_map(|(_, offset)| *offset).sum::<i64>()
    };
    let has_arrived = async {
        while committed().await < 3 {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, has_arrived).await.expect("Java's commit");
    send(&client, ["three", "four", "five"].map(|body| Message::new("replaced", body))).await;
    let consumer = from_start(&client, "replaced", "replaced").build().expect("the settings are valid");
    let mut received = BTreeSet::new();
    for _ in 0..3 {
        let delivery = next(&consumer).await;
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
        received.insert(String::from_utf8(delivery.body().to_vec()).expect("a text"));
    }
    assert_eq!(received, texts(["three", "four", "five"]));
    let another = timeout(Duration::from_secs(2), consumer.receive()).await;
    assert!(another.is_err(), "{another:?}");

    let retries = client.pull_consumer("replaced", "%RETRY%replaced").start(QueuePosition::Earliest);
    let retries = retries.build().expect("the settings are valid");
    let retry = timeout(PATIENCE, retries.receive()).await.expect("a message in time");
    let retry = retry.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!((&retry.body()[..], retry.attempt(), retry.topic()), (&b"later"[..], 2, "replaced"));
}
