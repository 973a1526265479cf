//! Topics, as both versions create, change and list them.

use std::num::NonZeroU16;

use rocketmq_client::{Admin, AdminError, BrokerSelection, Message, TopicOptions, TopicPermission};
use rocketmq_tests::apache::Cluster;

use crate::support::setup::{BUDGET, client, cluster, cluster_of_version_four};

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_created_changed_and_listed() {
    for cluster in [cluster(), cluster_of_version_four()] {
        let client = client(cluster);
        let admin = client.admin().timeout(BUDGET);
        let all = BrokerSelection::Cluster("c1".to_owned());
        let created = admin.create_topic("administered", queues(3), &all).await.expect("a running broker");
        assert_eq!(created.iter().map(|name| &**name).collect::<Vec<_>>(), ["broker-a"]);
        assert_route(cluster, &admin, 6, (true, true, 3)).await;
        let topics = admin.topics().await.expect("a running name server");
        assert!(topics.iter().any(|topic| topic == "administered"), "{topics:?}");

        let mut closed = TopicOptions::from(queues(2));
        closed.permission = TopicPermission::Read;
        admin.create_topic("administered", closed, &all).await.expect("a running broker");
        assert_route(cluster, &admin, 4, (true, false, 2)).await;
        let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
        let error = producer.send(Message::new("administered", "body")).await.expect_err("it is closed");
        assert!(error.to_string().contains("broker-a may not be written (permission 4)"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_cannot_be_created_has_the_reason() {
    for cluster in [cluster(), cluster_of_version_four()] {
        let admin = client(cluster).admin().timeout(BUDGET);
        let create = async |topic, brokers| admin.create_topic(topic, queues(1), &brokers).await.unwrap_err();
        let error = create("other", BrokerSelection::Cluster("c2".to_owned())).await;
        assert_eq!(error.to_string(), "no running master is known for cluster c2");
        let error = create("a.b", BrokerSelection::All).await;
        assert!(matches!(error, AdminError::InvalidTopic(_)), "{error}");
        // Each broker has a system topic named after itself.
        let error = create("broker-a", BrokerSelection::All).await.to_string();
        assert!(error.starts_with("1 of 1 brokers have not created the topic: broker-a "), "{error}");
        assert!(error.contains("conflict with system topic"), "{error}");
        let error = admin.route("other").await.unwrap_err();
        assert!(matches!(error, AdminError::TopicNotFound(_)), "{error}");
    }
}

/// Waits for the route with the permission `perm`. It has to say whether the topic is readable and writable,
/// and its number of queues.
async fn assert_route(cluster: &Cluster, admin: &Admin, perm: u8, expected: (bool, bool, u32)) {
    cluster.wait_for_route("administered", |it| it.perm == perm).expect("the broker registers the topic");
    let route = admin.route("administered").await.expect("a running name server");
    let found = route.iter().map(|broker| (broker.is_readable, broker.is_writable, broker.write_queues));
    assert_eq!(Vec::from_iter(found), [expected]);
}

fn queues(count: u16) -> NonZeroU16 {
    NonZeroU16::new(count).expect("not zero")
}
