//! Where `Latest` starts a new group in queues whose first message is still in the broker's memory.

use rocketmq_client::{QueuePosition, StartPosition};
use tokio::time::sleep;

use crate::support::{
    group_network::{Cluster, Fault, GROUP, Host, started},
    network::MEMBERS,
    values::{SECOND, queue},
};

/// The offsets that a new group stores in two queues of ten messages: with a member, and with POP.
async fn starts(prepare: impl Fn(&Cluster, &Host)) -> [[Option<usize>; 2]; 2] {
    let mut starts = [[None; 2]; 2];
    for (pops, stored) in [false, true].into_iter().zip(&mut starts) {
        let cluster = Cluster::with(2, 10);
        cluster.brokers().allows_skips = true;
        let host = cluster.host();
        prepare(&cluster, &host);
        let client = host.client().build().expect("valid settings");
        if pops {
            let consumer = client.pop_consumer(GROUP, "orders").start(StartPosition::Latest);
            consumer.build().expect("valid settings").start().await.expect("a running broker");
        } else {
            drop(started(host.member().start(QueuePosition::Latest)).await);
        }
        sleep(SECOND).await;
        *stored = [0, 1].map(|id| cluster.brokers().queue(&queue(id)).committed);
    }
    starts
}

fn list(cluster: &Cluster, id: &str) {
    cluster.brokers().other_members.push(id.into());
}

#[tokio::test(start_paused = true)]
async fn latest_skips_the_messages_of_a_young_topic() {
    assert_eq!(starts(|_, _| {}).await, [[Some(10); 2]; 2]);
    assert_eq!(starts(|cluster, _| list(cluster, "10.0.0.9@1#1@noshare")).await, [[Some(10); 2]; 2]);
}

#[tokio::test(start_paused = true)]
async fn latest_skips_nothing_that_a_member_of_another_library_may_have_begun() {
    assert_eq!(starts(|cluster, _| list(cluster, "10.0.0.9@java")).await, [[Some(0); 2]; 2]);
}

#[tokio::test(start_paused = true)]
async fn latest_skips_nothing_in_a_young_queue_if_the_members_are_unknown() {
    let cluster = Cluster::with(1, 10);
    let host = cluster.host();
    host.fail(MEMBERS, Fault::Refuse(16, "User:alice has no permission"));
    let consumer = host.client().build().unwrap().pop_consumer(GROUP, "orders").start(StartPosition::Latest);
    assert_eq!(consumer.build().unwrap().receive().await.unwrap().queue_offset(), 0);
}
