//! Retries that `rmq copy --groups` moves from and to a broker with unusual settings.

use std::time::Duration;

use rocketmq_client::{Client, EmbeddedBroker, Message, MessageFilter, QueuePosition};
use tokio::time::timeout;

use crate::{
    pop::basics::{from_start, next, send},
    support::{
        consumer_cases::wait_until,
        rmq::words,
        setup::{BUDGET, RESTART, client, cluster_of, serving_consumers},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn retries_leave_a_topic_with_a_plus_get_their_group_and_never_become_dead_letters() {
    let broker = serving_consumers("real").with("enableRetryTopicV2", "true");
    let cluster = cluster_of(broker.with("autoCreateSubscriptionGroup", "false"));
    let embedded =
        EmbeddedBroker::builder().topic("in", 1).delay_levels([Duration::ZERO]).start().await.unwrap();
    let at_embedded = || Client::builder().namesrv(embedded.namesrv().as_str()).build().unwrap();
    let (real, local) = (cluster.namesrv(), embedded.namesrv());
    let copy = "copy -g mover --create --timeout 30s";

    cluster.create_topic("out", 1).and_then(|()| cluster.create_group("popping")).unwrap();
    fail_with_pop(client(&cluster), "out").await;
    let offsets = client(&cluster).offsets().timeout(BUDGET);
    let admin = client(&cluster).admin().timeout(BUDGET);
    wait_until("the retry", async || admin.topics().await.unwrap().iter().any(|it| it.contains('+'))).await;
    let out = format!("{copy} -t out -n {real} --brokers real --to-namesrv {local} --to-brokers broker-0");
    wait_until("the copy of the retry", async || {
        assert_eq!(words(&format!("{out} --groups popping")).await.0, Some(0));
        embedded.stored_count("%RETRY%popping_out") == 1
    })
    .await;

    fail_with_pop(at_embedded(), "in").await;
    embedded.wait_for_stored("%RETRY%popping_in", 1, BUDGET).await.unwrap();
    let service = at_embedded();
    let member = service.group_consumer("locked").subscribe("in", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    let failed = timeout(RESTART, member.receive()).await.unwrap().unwrap();
    member.pause_all();
    failed.retry().await.unwrap();
    embedded.wait_for_stored("%RETRY%locked", 1, BUDGET).await.unwrap();
    service.shutdown(BUDGET).await;
    // A lock outlives a member that was killed.
    let lock = r#"{"consumerGroup":"locked","clientId":"killed","mqSet":[{"topic":"out","brokerName":"real","queueId":0}]}"#;
    cluster.request(0, LOCK_BATCH_MQ, &[], lock).unwrap();
    let into = format!("{copy} -t in -n {local} --brokers broker-0 --to-namesrv {real} --to-brokers real");
    let (code, text) = words(&format!("{into} --groups locked")).await;
    assert!(code == Some(1) && text.contains("the group holds a queue lock"), "{text}");
    cluster.request(0, UNLOCK_BATCH_MQ, &[], lock).unwrap();
    // The retry that was copied to this side belongs to the other topic, and stays.
    let (code, text) = words(&format!("{into} --groups locked,popping --abandon-retries")).await;
    assert!(code == Some(0) && text.contains("copied 2 retries"), "{text}");
    cluster.register_again().unwrap();
    for topic in ["%RETRY%locked", "%RETRY%popping_in"] {
        wait_until(topic, async || {
            let queues = offsets.queues(topic).await.unwrap_or_default();
            offsets.latest(queues).await.iter().any(|(_, end)| matches!(end, Ok(1)))
        })
        .await;
    }
}

/// Sends a message to `topic`, and lets the group `popping` fail it.
async fn fail_with_pop(client: Client, topic: &str) {
    send(&client, vec![Message::new(topic, "failed")]).await;
    let consumer = from_start(&client, "popping", topic).build().expect("valid settings");
    let failed = next(&consumer).await;
    consumer.pause_all();
    failed.retry_after(Duration::from_secs(3)).await.expect("a running broker");
    client.shutdown(BUDGET).await;
}

// Names from Apache's `RequestCode`.
const LOCK_BATCH_MQ: i32 = 41;
const UNLOCK_BATCH_MQ: i32 = 42;
