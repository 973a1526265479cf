//! Our consumers in the group of a Java push consumer.

use std::{collections::BTreeSet, time::Duration};

use rocketmq_client::{Message, MessageFilter};
use rocketmq_tests::apache::{Cluster, Process, wait_for};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::{sleep, timeout},
};

use crate::{
    pop::basics::{PATIENCE, send},
    support::{
        audit::Audit,
        setup::{BUDGET, RESTART, client, cluster_for_consumers, cluster_of_version_four},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn java_gets_the_messages_with_its_tag_after_a_visit_of_our_consumer() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("visited", 1).expect("a running broker");
        let java = java_member(cluster, "visited-group", &["visited", "paid"]);
        let ours = client(cluster);
        let consumer = ours.pull_consumer("visited-group", "visited").filter(MessageFilter::tags(["paid"]));
        let consumer = consumer.build().unwrap();
        consumer.start().await.expect("a running broker");
        timeout(Duration::from_secs(3), consumer.receive()).await.expect_err("the topic is empty");
        ours.shutdown(BUDGET).await;

        let paid = (0..20).map(|_| Message::new("visited", "order").with_tag("paid"));
        audit(cluster, "visited-group", &java, send(&client(cluster), paid).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn java_serves_all_its_topics_and_retries_in_a_group_that_our_consumer_was_in_first() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("of-both", 2).expect("a running broker");
        cluster.create_topic("of-java", 4).expect("a running broker");
        let client = client(cluster);
        let consumer = client.pull_consumer("mixed-group", "of-both").build().unwrap();
        consumer.start().await.expect("a running broker");
        wait_for_member(cluster, "mixed-group");
        let java = java_member(cluster, "mixed-group", &["of-both", "*", "of-java", "*"]);

        let bodies = ["now", "later"].repeat(10);
        let sent = send(&client, bodies.into_iter().map(|body| Message::new("of-java", body))).await;
        audit(cluster, "mixed-group", &java, sent).await;
        assert_eq!(wait_for_member(cluster, "mixed-group").len(), 1);
    }
}

/// Starts a Java member with pairs of topic and tags.
pub(crate) fn java_member(cluster: &Cluster, group: &str, subscriptions: &[&str]) -> Process {
    let namesrv = cluster.namesrv().to_string();
    let java = cluster.start_java(group, "GroupMember", &[&[&*namesrv, group], subscriptions].concat());
    let java = java.unwrap_or_else(|error| panic!("{error}"));
    let started = || if java.lines().contains("started") { Ok(()) } else { Err(java.log()) };
    wait_for("start of Java's consumer", RESTART, started).unwrap_or_else(|error| panic!("{error}"));
    java
}

/// The ids of the members of `group`, once it has one. It blocks, so our consumers need another thread for
/// their heartbeats.
pub(crate) fn wait_for_member(cluster: &Cluster, group: &str) -> Vec<String> {
    assert_eq!(Handle::current().runtime_flavor(), RuntimeFlavor::MultiThread);
    let list = || cluster.request(0, 38, &[("consumerGroup", group)], "").map_err(|error| error.to_string());
    let list = wait_for("a member", PATIENCE, list).unwrap_or_else(|error| panic!("{error}"));
    let mut list: serde_json::Value = serde_json::from_str(&list).expect("JSON");
    serde_json::from_value(list["consumerIdList"].take()).expect("a list of ids")
}

/// Java must process all of `sent`.
async fn audit(cluster: &Cluster, group: &str, java: &Process, sent: BTreeSet<String>) {
    let audit = Audit::new(group);
    audit.sent(sent);
    let follow = async {
        loop {
            audit.handled(java.lines().lines());
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = follow => {}
        () = audit.assert_complete(cluster) => {}
    }
}
