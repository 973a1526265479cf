//! Migrating a group from Apache's push consumer to ours.

use std::collections::BTreeSet;

use rocketmq_client::{Message, QueuePosition};
use rocketmq_tests::apache::run_java;
use tokio::time::timeout;

use crate::{
    pop::basics::{PATIENCE, assert_drained, from_start, next, send, wait_until_passed},
    support::setup::{BUDGET, client, cluster_for_consumers},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_group_of_apaches_push_consumer_continues_with_ours_and_its_retries_can_be_pulled() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("replaced", 4).expect("a running broker");
    let client = client(cluster);

    // A broker can lose some of a group's first commits if it handles them at the same time. Java's shutdown
    // sends its commits together and only once, so they must not be the first.
    cluster.create_group("replaced").expect("a running broker");
    let offsets = client.offsets().timeout(BUDGET);
    let starts =
        offsets.queues("replaced").await.expect("the topic exists").into_iter().map(|queue| (queue, 0));
    offsets.commit("replaced", starts).await.into_complete().expect("a running broker");

    let texts = |texts: [&str; 3]| BTreeSet::from(texts.map(str::to_owned));
    send(&client, ["one", "two", "later"].map(|body| Message::new("replaced", body))).await;
    let printed = run_java("5.5.0", "Push", &[&cluster.namesrv().to_string(), "replaced", "replaced", "3"]);
    let printed = printed.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(printed.lines().map(str::to_owned).collect::<BTreeSet<_>>(), texts(["one", "two", "later"]));

    // Java's commit is one-way.
    wait_until_passed(&client, "replaced", "replaced").await;
    send(&client, ["three", "four", "five"].map(|body| Message::new("replaced", body))).await;
    let consumer = from_start(&client, "replaced", "replaced").build().expect("the settings are valid");
    let mut received = BTreeSet::new();
    for _ in 0..3 {
        let delivery = next(&consumer).await;
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
        received.insert(String::from_utf8(delivery.body().to_vec()).expect("a text"));
    }
    assert_eq!(received, texts(["three", "four", "five"]));
    assert_drained(&client, &consumer, "replaced", "replaced").await;

    let retries = client.pull_consumer("replaced", "%RETRY%replaced").start(QueuePosition::Earliest);
    let retries = retries.build().expect("the settings are valid");
    let retry = timeout(PATIENCE, retries.receive()).await.expect("a message in time");
    let retry = retry.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!((&retry.body()[..], retry.attempt(), retry.topic()), (&b"later"[..], 2, "replaced"));
}
