//! The checks of transactions, at a broker and behind the proxy.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use rocketmq_client::{
    CompressionFormat, Message, Producer, ProducerBuilder, SendOptions, Transaction, TransactionState,
};
use tokio::{sync::watch, time::timeout};

use crate::{
    applications::{pull_from_start, pulling},
    audit::Audit,
    setup::{
        BUDGET, RESTART, client, client_at, cluster_for_consumers, cluster_of_version_four, proxied, started,
    },
};

/// A producer whose group is named after `topic`, so that no other test gets its checks.
pub(crate) fn producer(namesrv: SocketAddr, topic: &str) -> ProducerBuilder {
    Producer::builder(topic).namesrv(&namesrv.to_string()).topics([topic]).timeout(BUDGET)
}

async fn begin(producer: &Producer, message: Message) -> Transaction {
    producer.begin_transaction(message, SendOptions::default()).await.expect("a running broker")
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_behind_the_proxy_are_delivered_without_a_checker() {
    let ((cluster, proxy), topic) = (proxied(), "proxied-commits");
    cluster.create_typed_topic(topic, 2, "TRANSACTION").expect("a running broker");
    let (producer, audit) =
        (started(producer(proxy, topic).compression(CompressionFormat::Zlib)).await, Audit::new(topic));
    // No check comes before the commits are counted.
    let message =
        |words| Message::new(topic, "apples ".repeat(words)).with_check_immunity(Duration::from_secs(10));
    begin(&producer, message(1)).await.rollback().await.unwrap();
    for words in [1, 1_000] {
        let transaction = begin(&producer, message(words)).await;
        audit.sent([transaction.receipt().message_id()]);
        transaction.commit().await.unwrap();
    }
    assert_eq!(producer.confirm_commits(Duration::ZERO).await.unwrap_err().count, 2);
    producer.confirm_commits(RESTART).await.unwrap();
    assert_eq!(producer.shutdown(BUDGET).await.unconfirmed_commits, 0);
    let _consumer = pulling(pull_from_start(&client_at(proxy), topic, topic), &audit);
    audit.assert_complete(cluster).await;
    assert_eq!(audit.unexpected(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_of_both_versions_confirm_a_commit_at_once() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("confirmed", 1).expect("a running broker");
        let producer = started(producer(cluster.namesrv(), "confirmed")).await;
        begin(&producer, Message::new("confirmed", "apples")).await.commit().await.unwrap();
        assert_eq!(producer.confirm_commits(Duration::ZERO).await, Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_immune_transaction_is_not_checked_and_a_late_commit_is_delivered() {
    let (cluster, topic) = (cluster_for_consumers(), "immune");
    cluster.create_topic(topic, 1).expect("a running broker");
    let (checks, mut checked) = watch::channel(BTreeSet::new());
    let producer = producer(cluster.namesrv(), topic).transaction_checker(move |message| {
        checks.send_if_modified(|ids| ids.insert(message.message_id().to_owned()));
        async { TransactionState::Unknown }
    });
    let (producer, audit) = (started(producer).await, Audit::new(topic));
    let message = |seconds| Message::new(topic, "apples").with_check_immunity(Duration::from_secs(seconds));
    let (immune, late) = (begin(&producer, message(600)).await, begin(&producer, message(3)).await);
    let id = late.receipt().message_id();
    let checked = timeout(RESTART, checked.wait_for(|ids| ids.contains(id))).await.unwrap().unwrap().len();
    assert_eq!(checked, 1);
    for transaction in [immune, late] {
        audit.sent([transaction.receipt().message_id()]);
        transaction.commit().await.unwrap();
    }
    producer.confirm_commits(RESTART).await.unwrap();
    let _consumer = pulling(pull_from_start(&client(cluster), topic, topic), &audit);
    audit.assert_complete(cluster).await;
}
