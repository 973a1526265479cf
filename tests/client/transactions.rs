//! Transactions, with the embedded broker.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{
    Delay, EmbeddedBroker, Message, MessageError, Producer, ProducerBuilder, SendErrorKind, SendOptions,
    Transaction, TransactionState, transport::Certainty,
};
use rocketmq_transport::test_support::steady_clock;
use tokio::time::{sleep, timeout};

async fn broker() -> EmbeddedBroker {
    steady_clock();
    let interval = Duration::from_millis(50);
    EmbeddedBroker::builder()
        .topic("orders", 4)
        .transaction_check_interval(interval)
        .start()
        .await
        .expect("a free port")
}

fn shop(broker: &EmbeddedBroker) -> ProducerBuilder {
    Producer::builder("shop").namesrv(broker.namesrv().as_str()).topics(["orders"])
}

async fn begin(producer: &Producer, body: &'static str) -> Transaction {
    let message = Message::new("orders", body).with_tag("fruit");
    producer.begin_transaction(message, SendOptions::default()).await.expect("the broker is there")
}

/// Waits until the condition is true.
pub(crate) async fn wait_for(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(20), wait).await.expect("the condition becomes true in time");
}

/// The bodies of the messages that consumers can receive, sorted.
fn delivered(broker: &EmbeddedBroker) -> Vec<String> {
    let stored = broker.stored("orders");
    let mut bodies: Vec<_> =
        stored.iter().map(|message| String::from_utf8_lossy(&message.body).into_owned()).collect();
    bodies.sort();
    bodies
}

#[tokio::test]
async fn a_message_is_delivered_after_its_commit_and_never_after_a_rollback() {
    let broker = broker().await;
    let producer = shop(&broker).build().unwrap();
    let (kept, dropped) = (begin(&producer, "kept").await, begin(&producer, "dropped").await);
    assert!(delivered(&broker).is_empty());
    let message_id = kept.receipt().message_id().to_owned();
    dropped.rollback().await.unwrap();
    kept.commit().await.unwrap();
    // The requests of a connection are handled in their order.
    wait_for(|| !delivered(&broker).is_empty()).await;
    let [stored] = &broker.stored("orders")[..] else { panic!("one message") };
    assert_eq!((&stored.body[..], stored.tag.as_deref()), (&b"kept"[..], Some("fruit")));
    assert_eq!((stored.unique_key.as_deref(), stored.sys_flag), (Some(&*message_id), 8));
}

#[tokio::test]
async fn the_checker_decides_what_the_producer_has_not() {
    let broker = broker().await;
    let (late, rolled_back) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let counters = (late.clone(), rolled_back.clone());
    let producer = shop(&broker).transaction_checker(move |message| {
        let (late, rolled_back) = counters.clone();
        async move {
            assert_eq!((message.topic(), message.tag()), ("orders", Some("fruit")));
            match &message.body()[..] {
                b"paid" => TransactionState::Commit,
                b"late" if late.fetch_add(1, Relaxed) < 2 => TransactionState::Unknown,
                b"late" => TransactionState::Commit,
                b"panic" => panic!("a panic of the application"),
                _ => {
                    rolled_back.fetch_add(1, Relaxed);
                    TransactionState::Rollback
                }
            }
        }
    });
    let producer = producer.build().unwrap();
    for body in ["panic", "cancelled", "late", "paid"] {
        drop(begin(&producer, body).await);
    }
    wait_for(|| delivered(&broker) == ["late", "paid"]).await;
    // A busy machine may be asked again before its decision has arrived.
    assert!(late.load(Relaxed) >= 3 && rolled_back.load(Relaxed) >= 1);
}

#[tokio::test]
async fn another_producer_of_the_group_decides_after_the_end_of_the_first() {
    let broker = broker().await;
    let first = shop(&broker).build().unwrap();
    drop(begin(&first, "orphan").await);
    first.shutdown(Duration::from_secs(5)).await;
    let second = shop(&broker).transaction_checker(async |_| TransactionState::Commit).build().unwrap();
    second.start().await.unwrap();
    wait_for(|| delivered(&broker) == ["orphan"]).await;
}

#[tokio::test]
async fn a_commit_that_was_not_written_is_an_error_and_says_so() {
    let broker = broker().await;
    let producer = shop(&broker).timeout(Duration::from_secs(2)).build().unwrap();
    let transaction = begin(&producer, "late").await;
    broker.close().await;
    // After this the producer knows that the connection has ended.
    producer.send(Message::new("orders", "next")).await.unwrap_err();
    let error = transaction.commit().await.unwrap_err();
    assert_eq!(error.certainty(), Certainty::NotSent, "{error}");
    assert_eq!(producer.confirm_commits(Duration::ZERO).await, Ok(()), "no check may commit it");
}

#[tokio::test]
async fn a_dropped_producer_with_a_checker_leaves_no_connection() {
    let broker = broker().await;
    let producer = shop(&broker).transaction_checker(async |_| TransactionState::Unknown).build().unwrap();
    producer.start().await.unwrap();
    wait_for(|| !broker.clients().is_empty()).await;
    drop(begin(&producer, "undecided").await);
    drop(producer);
    wait_for(|| broker.clients().is_empty()).await;
}

#[tokio::test]
async fn a_delay_in_a_transaction_is_refused_by_name() {
    let broker = broker().await;
    let producer = shop(&broker).build().unwrap();
    for (delay, name) in
        [(Delay::Level(3), "DELAY"), (Delay::After(Duration::from_secs(9)), "TIMER_DELAY_MS")]
    {
        let message = Message::new("orders", "late").with_delay(delay);
        let error = producer.begin_transaction(message, SendOptions::default()).await.unwrap_err();
        let SendErrorKind::InvalidMessage(MessageError::TransactionDelay { property }) = error.kind() else {
            panic!("{error}")
        };
        assert_eq!((*property, error.attempts().len()), (name, 0));
    }
}
