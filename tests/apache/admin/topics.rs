//! Topics, as both versions create, change and list them.

use std::num::NonZeroU16;

use rocketmq_client::{
    Admin, AdminError, BrokerSelection, GroupOptions, Message, TopicChange, TopicPermission,
};
use rocketmq_tests::apache::Cluster;

use crate::{
    admin::commands::{output, run},
    support::setup::{BUDGET, client, cluster, cluster_of_version_four},
};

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

        let mut closed = TopicChange::default();
        (closed.queues, closed.permission) = (Some(queues(2)), Some(TopicPermission::Read));
        admin.update_topic("administered", closed, &all).await.unwrap().remove(0).result.unwrap();
        assert_route(cluster, &admin, 4, (true, false, 2)).await;
        let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
        let error = producer.send(Message::new("administered", "body")).await.expect_err("it is closed");
        assert!(error.to_string().contains("broker-a may not be written (permission 4)"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_creation_leaves_an_existing_topic_or_group_alone() {
    let (name, all) = ("created-twice", BrokerSelection::All);
    for cluster in [cluster(), cluster_of_version_four()] {
        let admin = client(cluster).admin().timeout(BUDGET);
        cluster.create_topic(name, 16).unwrap();
        let mut closed = TopicChange::default();
        closed.permission = Some(TopicPermission::Read);
        admin.update_topic(name, closed, &all).await.unwrap().remove(0).result.unwrap();
        run(cluster, &format!("group create -g {name} --disabled"), 0);

        assert_eq!(admin.create_topic(name, queues(4), &all).await.unwrap().len(), 1);
        admin.create_group(name, GroupOptions::default(), &all).await.unwrap().remove(0).result.unwrap();
        let topic = admin.update_topic(name, TopicChange::default(), &all).await.unwrap().remove(0);
        let topic = topic.result.unwrap().after;
        let group = run(cluster, &format!("group describe -g {name}"), 0).remove(0);
        let is_enabled = group["brokers"][0]["settings"]["enabled"].as_bool();
        assert_eq!((topic.write_queues, topic.permission, is_enabled), (16, closed.permission, Some(false)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_stay_readable_while_they_store_messages() {
    for cluster in [cluster(), cluster_of_version_four()] {
        cluster.create_topic("shrunk", 16).unwrap();
        run(cluster, "produce -t shrunk --count 16", 0);
        cluster.wait_for_index().unwrap();
        // The second run must find the messages in queues that are only for reading.
        for _ in 0..2 {
            let ended = output(cluster, "topic create -t shrunk --update --queues 4");
            let is_told = String::from_utf8_lossy(&ended.stderr).contains("repeat this command");
            assert!(ended.status.success() && is_told, "{ended:?}");
            cluster.wait_for_route("shrunk", |it| it.write_queue_nums == 4).unwrap();
            assert_eq!(run(cluster, "message read -t shrunk", 0).len(), 16);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_topics_has_those_of_the_brokers_only_on_request() {
    for cluster in [cluster(), cluster_of_version_four()] {
        cluster.create_topic("listed", 1).unwrap();
        let names = |line| Vec::from_iter(run(cluster, line, 0).iter().map(|it| it["topic"].to_string()));
        // Request 305 lists the topics that the broker regards as its own.
        let own = cluster.request(0, 305, &[], "").unwrap();
        let listed = names("topic list");
        assert!(listed.iter().all(|name| !own.contains(name)), "{listed:?}");
        assert!(listed.iter().any(|name| name == "\"listed\""), "{listed:?}");
        assert!(names("topic list --all").iter().any(|name| name == "\"broker-a\""));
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
        // Brokers reserve this prefix for their own topics.
        let error = create("rmq_sys_mine", BrokerSelection::All).await.to_string();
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
