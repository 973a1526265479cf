//! A retry reaches the handler that it is meant for: after a change of the kind of consumer or of the topics,
//! and in a retry topic that two groups share.

use std::{collections::BTreeSet, time::Duration};

use rocketmq_client::{Client, GroupConsumer, Message, MessageFilter, MessageQueue, QueuePosition};
use tokio::time::{sleep, timeout};

use crate::{
    group::settings::{next, started},
    pop::basics::{self as pop, PATIENCE, from_start, send},
    support::setup::{BUDGET, client, cluster_for_consumers},
};

#[tokio::test]
async fn a_member_receives_the_retries_that_pop_has_left_and_not_those_of_a_namesake() {
    let cluster = cluster_for_consumers();
    let [group, orders, refunds] = ["left", "left-orders", "left-refunds"];
    let namesake = &format!("{group}_{orders}");
    for topic in [orders, refunds, &format!("%RETRY%{namesake}")] {
        cluster.create_topic(topic, 1).unwrap();
    }
    let mut missing = send(&client(cluster), vec![Message::new(orders, "order"); 10]).await;
    let old = from_start(&client(cluster), group, orders).build().unwrap();
    let mut failed = Vec::new();
    for _ in 0..10 {
        failed.push(pop::next(&old).await);
    }
    old.shutdown(Duration::ZERO).await;

    let other = member(&client(cluster), namesake, &[refunds]).await;
    send(&client(cluster), [Message::new(refunds, "refund")]).await;
    next(&other).await.retry_after(SECOND).await.unwrap();
    next(&other).await.ack();
    other.shutdown(BUDGET).await;
    for delivery in failed {
        delivery.retry_after(3 * SECOND).await.unwrap();
    }

    let new = member(&client(cluster), group, &[orders]).await;
    while !missing.is_empty() {
        let retry = next(&new).await;
        assert_eq!((retry.topic(), &**retry.body(), retry.attempt()), (orders, &b"order"[..], 2));
        missing.remove(retry.message_id());
        retry.ack();
    }
    new.shutdown(BUDGET).await;
}

#[tokio::test]
async fn one_pop_consumer_moves_the_retries_that_members_have_left() {
    let (cluster, name) = (cluster_for_consumers(), "left-by-members");
    cluster.create_topic(name, 1).unwrap();
    let sent = send(&client(cluster), vec![Message::new(name, "order"); 10]).await;
    let old = member(&client(cluster), name, &[name]).await;
    let mut failed = Vec::new();
    for _ in 0..10 {
        failed.push(next(&old).await);
    }
    for delivery in failed {
        delivery.retry_after(SECOND).await.unwrap();
    }
    old.shutdown(BUDGET).await;

    let new = [(); 2].map(|()| from_start(&client(cluster), name, name).build().unwrap());
    let mut received = BTreeSet::new();
    while received != sent {
        let retry = tokio::select! {
            retry = pop::next(&new[0]) => retry,
            retry = pop::next(&new[1]) => retry,
        };
        assert_eq!((retry.topic(), retry.attempt()), (name, 2));
        assert!(received.insert(retry.message_id().to_owned()), "a second copy");
        retry.ack().await.unwrap();
    }
    for consumer in new {
        consumer.shutdown(BUDGET).await;
    }
}

#[tokio::test]
async fn groups_that_share_a_retry_topic_receive_only_their_own_retries() {
    let cluster = cluster_for_consumers();
    let [group, orders, refunds] = ["shared", "shared-orders", "shared-refunds"];
    let namesake = &format!("{group}_{orders}");
    for topic in [orders, refunds, &format!("%RETRY%{namesake}")] {
        cluster.create_topic(topic, 1).unwrap();
    }
    let client = client(cluster);
    let member = member(&client, namesake, &[refunds]).await;
    let popper = from_start(&client, group, orders).build().unwrap();
    // Each retry is stored behind one of the other group.
    for _ in 0..2 {
        send(&client, [Message::new(refunds, "refund")]).await;
        for attempt in [1, 2] {
            let refund = next(&member).await;
            assert_eq!((&**refund.body(), refund.attempt()), (&b"refund"[..], attempt));
            if attempt == 1 { refund.retry_after(SECOND).await.unwrap() } else { refund.ack() }
        }
        send(&client, [Message::new(orders, "order")]).await;
        for attempt in [1, 2] {
            let order = pop::next(&popper).await;
            assert_eq!((&**order.body(), order.attempt()), (&b"order"[..], attempt));
            if attempt == 1 { order.retry_after(SECOND).await } else { order.ack().await }.unwrap();
        }
    }
    wait_until_passed(&client, namesake, 4, &member).await;
    popper.shutdown(BUDGET).await;
    member.shutdown(BUDGET).await;
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_of_an_added_topic_passes_an_old_member_and_reaches_a_new_one() {
    let cases = crate::group::settings::servers("added").map(async |(cluster, namesrv, name)| {
        let refunds = &*format!("{name}-refunds");
        for topic in [&name, refunds, &format!("%RETRY%{name}")] {
            cluster.create_topic(topic, 1).unwrap();
        }
        let sent = send(&client(cluster), [Message::new(refunds, "refund")]).await;
        let served = crate::support::setup::client_at(namesrv);
        let new = member(&served, &name, &[&name, refunds]).await;
        next(&new).await.retry_after(SECOND).await.unwrap();
        new.shutdown(BUDGET).await;

        let old = member(&served, &name, &[&name]).await;
        wait_until_passed(&client(cluster), &name, 1, &old).await;
        old.shutdown(BUDGET).await;

        let new = member(&served, &name, &[&name, refunds]).await;
        let retry = next(&new).await;
        assert!(retry.topic() == refunds && sent.contains(retry.message_id()), "{retry:?}");
    });
    futures_util::future::join_all(cases).await;
}

async fn member(client: &Client, group: &str, topics: &[&str]) -> GroupConsumer {
    let builder = client.group_consumer(group).start(QueuePosition::Earliest);
    started(topics.iter().fold(builder, |builder, topic| builder.subscribe(*topic, MessageFilter::All))).await
}

/// Waits until `group` has committed `offset` in its retry topic. `member` must receive nothing meanwhile.
async fn wait_until_passed(client: &Client, group: &str, offset: i64, member: &GroupConsumer) {
    let queue = MessageQueue::new(format!("%RETRY%{group}"), "broker-a", 0);
    let passed = async {
        loop {
            let committed = client.offsets().committed(group, [queue.clone()]).await.into_complete();
            if committed.is_ok_and(|committed| committed[0].1 >= Some(offset)) {
                return;
            }
            sleep(SECOND / 5).await;
        }
    };
    tokio::select! {
        received = member.receive() => panic!("{received:?}"),
        passed = timeout(PATIENCE, passed) => passed.expect("a commit in time"),
    }
}

const SECOND: Duration = Duration::from_secs(1);
