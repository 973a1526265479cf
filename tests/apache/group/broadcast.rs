//! Broadcasting members with the real brokers and the proxy.

use std::{collections::BTreeSet, net::SocketAddr};

use rocketmq_client::{GroupConsumer, Message, MessageFilter};
use rocketmq_tests::apache::Cluster;
use tokio::time::timeout;

use crate::{
    pop::basics::{PATIENCE, send},
    support::setup::{BUDGET, client, client_at, cluster_for_consumers, cluster_of_version_four, proxied},
};

#[tokio::test(flavor = "multi_thread")]
async fn each_member_gets_all_and_continues_from_its_file_at_both_versions() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        assert_broadcast(cluster, cluster.namesrv(), "broadcast").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_member_gets_all_and_continues_from_its_file_behind_the_proxy() {
    let (cluster, proxy) = proxied();
    assert_broadcast(cluster, proxy, "broadcast-proxied").await;
}

/// `name` names both the topic and the group.
async fn assert_broadcast(cluster: &Cluster, namesrv: SocketAddr, name: &'static str) {
    cluster.create_topic(name, 4).expect("a running broker");
    let folder = tempfile::tempdir().expect("a temporary folder");
    let join = async |file| {
        let builder = client_at(namesrv).group_consumer(name).subscribe(name, MessageFilter::tags(["new"]));
        let member = builder.broadcast(folder.path().join(file)).build().expect("the settings are valid");
        member.start().await.expect("a running broker");
        member
    };
    let direct = client(cluster);
    let send = async |tag| send(&direct, (0..8).map(|_| Message::new(name, "body").with_tag(tag))).await;

    let (one, other) = tokio::join!(join("one"), join("other"));
    send("old").await;
    let first = send("new").await;
    expect(one, &first).await;
    let second = send("new").await;
    expect(join("one").await, &second).await;
    expect(other, &(&first | &second)).await;
}

/// Receives the messages with `ids`, and shuts down.
async fn expect(member: GroupConsumer, ids: &BTreeSet<String>) {
    let mut received = BTreeSet::new();
    for _ in ids {
        let delivery =
            timeout(PATIENCE, member.receive()).await.expect("a message in time").expect("no error");
        received.insert(delivery.message_id().to_owned());
        delivery.ack();
    }
    assert_eq!(&received, ids);
    let report = member.shutdown(BUDGET).await;
    assert_eq!((report.committed, report.uncommitted, report.left), (4, 0, true));
}
