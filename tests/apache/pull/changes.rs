//! The pull consumer against a real broker, while operators change its topic and offsets.

use std::time::Duration;

use rocketmq_client::{Message, MessageFilter, PullConsumer, QueuePosition, ReceiveError};
use rocketmq_tests::apache::Cluster;
use tokio::time::timeout;

use crate::{
    group::java_member::wait_for_member,
    pop::basics::{PATIENCE, send},
    pull::basics::{committed, from_start, receive, wait_for_commit},
    support::setup::{BUDGET, client, client_at, cluster_for_consumers, cluster_of_version_four, proxied},
};

fn both_versions() -> [&'static Cluster; 2] {
    [cluster_for_consumers(), cluster_of_version_four()]
}

/// Creates or changes `topic`, and sends messages to its queues in turn.
async fn fill(cluster: &Cluster, topic: &str, queues: u32, messages: usize) {
    cluster.create_topic(topic, queues).expect("a running broker");
    send(&client(cluster), (0..messages).map(|_| Message::new(topic, "order"))).await;
    cluster.wait_for_index().expect("a running broker");
}

fn consumer(cluster: &Cluster, topic: &str, start: QueuePosition) -> PullConsumer {
    from_start(&client(cluster), topic)
        .start(start)
        .poll_time(Duration::from_secs(1))
        .build()
        .expect("valid settings")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_the_messages_of_queues_that_were_added_while_it_was_stopped() {
    for cluster in both_versions() {
        fill(cluster, "pull-grown", 2, 2).await;
        let first = consumer(cluster, "pull-grown", QueuePosition::Earliest);
        receive(&first, 2).await;
        assert_eq!(first.shutdown(BUDGET).await.committed, 2);
        fill(cluster, "pull-grown", 4, 20).await;
        let second = consumer(cluster, "pull-grown", QueuePosition::Latest);
        receive(&second, 20).await;
        second.shutdown(BUDGET).await;
        assert_eq!(committed(&client(cluster), "pull-grown").await, [6, 6, 5, 5].map(Some));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_one_past_the_end_replays_what_the_broker_has_stored_since_its_boot() {
    for cluster in both_versions() {
        fill(cluster, "overshot", 1, 10).await;
        cluster.create_group("pulling-overshot").expect("a running broker");
        let offsets = client(cluster).offsets().timeout(BUDGET);
        let queue = offsets.queues("overshot").await.unwrap().remove(0);
        offsets.commit("pulling-overshot", [(queue, 11)]).await.into_complete().unwrap();
        let consumer = consumer(cluster, "overshot", QueuePosition::Latest);
        assert_eq!(receive(&consumer, 10).await, Vec::from_iter(0..10));
        wait_for_commit(cluster, "overshot", 10).await;
        fill(cluster, "overshot", 1, 1).await;
        assert_eq!(receive(&consumer, 1).await, [10]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_by_time_replays_all_messages_at_version_four() {
    assert_reset_by_time(cluster_of_version_four()).await;
}

async fn assert_reset_by_time(cluster: &Cluster) {
    fill(cluster, "rewound", 1, 10).await;
    let consumer = consumer(cluster, "rewound", QueuePosition::Earliest);
    receive(&consumer, 10).await;
    consumer.commit().await.into_complete().expect("a running broker");
    wait_for_member(cluster, "pulling-rewound");
    let reset = [("group", "pulling-rewound"), ("topic", "rewound"), ("timestamp", "0"), ("isForce", "true")];
    cluster.request(0, 222, &reset, "").expect("the consumer is registered");
    assert_eq!(receive(&consumer, 10).await, Vec::from_iter(0..10));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_consumer_gets_all_messages_of_a_topic_that_is_created_again() {
    for cluster in both_versions() {
        fill(cluster, "pull-recreated", 1, 5).await;
        let consumer = consumer(cluster, "pull-recreated", QueuePosition::Earliest);
        receive(&consumer, 5).await;
        let queues = client(cluster).offsets().timeout(BUDGET).queues("pull-recreated").await.unwrap();
        // The queue grows past the old offset before the next message is received.
        consumer.pause(queues.clone());
        cluster.request(0, 215, &[("topic", "pull-recreated")], "").expect("a running broker");
        fill(cluster, "pull-recreated", 1, 8).await;
        consumer.resume(queues);
        // A pending long poll may first return messages from the old offset.
        while receive(&consumer, 1).await != [0] {}
        assert_eq!(receive(&consumer, 7).await, Vec::from_iter(1..8));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_sql_filter_is_an_error_and_a_valid_one_selects_also_behind_the_proxy() {
    let (cluster, proxy) = proxied();
    cluster.create_topic("coloured", 1).expect("a running broker");
    for colour in ["green", "red", "green", "red"] {
        send(&client(cluster), [Message::new("coloured", colour).with_property("colour", colour).unwrap()])
            .await;
    }
    for (group, address) in [("sql-direct", cluster.namesrv()), ("sql-proxied", proxy)] {
        let consumer = |sql: &str| {
            let builder = client_at(address).pull_consumer(group, "coloured").start(QueuePosition::Earliest);
            builder.filter(MessageFilter::Sql(sql.into())).build().unwrap()
        };
        let invalid = consumer("colour == 'red'");
        let error = timeout(PATIENCE, invalid.receive()).await.unwrap().unwrap_err();
        assert!(matches!(error, ReceiveError::Refused(_)), "{group}: {error}");
        invalid.shutdown(BUDGET).await;
        assert_eq!(receive(&consumer("colour = 'blue' OR colour = 'red'"), 2).await, [1, 3], "{group}");
    }
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_was_killed_before_it_saved_the_offsets_gets_them_again() {
    use rocketmq_tests::apache::Member;

    let broker =
        crate::support::setup::serving_consumers("broker-a").with("flushConsumerOffsetInterval", "3600000");
    let mut cluster = crate::support::setup::cluster_of(broker.with("useServerSideResetOffset", "false"));
    // Version 5 encodes the request with a different JSON library.
    assert_reset_by_time(&cluster).await;
    assert_reset_of_pop_consumer(&cluster).await;
    // The broker saves the offsets once, 10 s after its start.
    tokio::time::sleep(Duration::from_secs(10)).await;
    fill(&cluster, "forgotten", 1, 3).await;
    let first = consumer(&cluster, "forgotten", QueuePosition::Earliest);
    receive(&first, 3).await;
    wait_for_commit(&cluster, "forgotten", 3).await;
    cluster.restart(Member::Broker(0)).unwrap_or_else(|error| panic!("{error}"));
    cluster.wait_for_index().expect("a running broker");
    wait_for_commit(&cluster, "forgotten", 3).await;
    assert_eq!(first.shutdown(BUDGET).await.committed, 1);
    fill(&cluster, "forgotten", 1, 10).await;
    assert_eq!(
        receive(&consumer(&cluster, "forgotten", QueuePosition::Latest), 10).await,
        Vec::from_iter(3..13)
    );
}

#[cfg(feature = "slow")]
async fn assert_reset_of_pop_consumer(cluster: &Cluster) {
    let consumer = crate::pop::basics::from_start(&client(cluster), "pulling-popped", "popped");
    let consumer = consumer.poll_time(Duration::from_secs(1)).build().expect("valid settings");
    fill(cluster, "popped", 1, 1).await;
    crate::pop::basics::next(&consumer).await.ack().await.expect("a running broker");
    wait_for_commit(cluster, "popped", 1).await;
    wait_for_member(cluster, "pulling-popped");
    let reset = [("group", "pulling-popped"), ("topic", "popped"), ("timestamp", "0"), ("isForce", "true")];
    cluster.request(0, 222, &reset, "").expect("the consumer is registered");
    assert_eq!(crate::pop::basics::next(&consumer).await.attempt(), 1);
}
