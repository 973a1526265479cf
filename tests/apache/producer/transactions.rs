//! Transactions, with the real broker.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use rocketmq_client::{Message, Producer, SendOptions, Transaction, TransactionState};

use crate::{
    group::settings::eventually,
    pop::basics::{from_start, next},
    producer::transaction_checks::producer,
    support::setup::{BUDGET, client, cluster_for_consumers},
};

async fn begin(producer: &Producer, body: &'static str) -> Transaction {
    let begun = producer.begin_transaction(Message::new("deals", body), SendOptions::default()).await;
    begun.unwrap_or_else(|error| panic!("{error}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn apaches_consumer_receives_the_messages_that_were_committed_or_approved_by_the_checker() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("deals", 2).expect("a running broker");
    let first = producer(cluster.namesrv(), "deals").build().expect("the settings are valid");
    let committed = begin(&first, "committed").await;
    let mut expected = BTreeSet::from([committed.receipt().message_id().to_owned()]);
    begin(&first, "rolled back").await.rollback().await.unwrap_or_else(|error| panic!("{error}"));
    committed.commit().await.unwrap_or_else(|error| panic!("{error}"));
    for body in ["cancelled", "undecided at first", "approved"] {
        let transaction = begin(&first, body).await;
        if body != "cancelled" {
            expected.insert(transaction.receipt().message_id().to_owned());
        }
    }
    first.shutdown(BUDGET).await;

    // Another producer of the group decides.
    let (cancelled, undecided) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let counters = (cancelled.clone(), undecided.clone());
    let second = producer(cluster.namesrv(), "deals").transaction_checker(move |message| {
        let (cancelled, undecided) = counters.clone();
        async move {
            assert_eq!(message.topic(), "deals");
            match &message.body()[..] {
                b"approved" => TransactionState::Commit,
                b"undecided at first" if undecided.fetch_add(1, Relaxed) == 0 => TransactionState::Unknown,
                b"undecided at first" => TransactionState::Commit,
                b"cancelled" => {
                    cancelled.fetch_add(1, Relaxed);
                    TransactionState::Rollback
                }
                _ => TransactionState::Unknown,
            }
        }
    });
    let second = second.build().expect("the settings are valid");
    second.start().await.expect("the name server runs");

    let consumer = from_start(&client(cluster), "dealers", "deals").build().expect("the settings are valid");
    let mut received = BTreeSet::new();
    while received.len() < expected.len() {
        let delivery = next(&consumer).await;
        received.insert(delivery.message_id().to_owned());
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
    }
    assert_eq!(received, expected);
    assert!(undecided.load(Relaxed) >= 2);
    eventually(|| (cancelled.load(Relaxed) >= 1).then_some(()).ok_or("no check of the cancelled one")).await;
    let of_java = cluster.dump("deals").expect("a running broker");
    assert_eq!(of_java.into_iter().map(|message| message.msg_id).collect::<BTreeSet<_>>(), expected);
}
