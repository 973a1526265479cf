//! Transactions, with the embedded broker.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{
    Delay, EmbeddedBroker, FaultSite, Message, MessageError, Producer, ProducerBuilder, SendErrorKind,
    SendOptions, Transaction, TransactionError, TransactionState, WhenUnreachable, transport::Certainty,
};
use rocketmq_transport::{PeerUsage, test_support::steady_clock};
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
    stop(&broker, &producer).await;
    let Err(TransactionError::Transport(error)) = transaction.commit().await else { panic!("not written") };
    assert_eq!(error.certainty(), Certainty::NotSent, "{error}");
    assert!(error.elapsed() > Duration::from_millis(500), "it has dialled again: {error}");
    assert_eq!(producer.confirm_commits(Duration::ZERO).await.unwrap_err().count, 1);
}

#[tokio::test]
async fn a_commit_during_an_outage_dials_again_within_its_timeout() {
    let broker = broker().await;
    let producer = shop(&broker).timeout(Duration::from_secs(60)).build().unwrap();
    let transaction = begin(&producer, "patient").await;
    stop(&broker, &producer).await;
    let restart = async {
        sleep(Duration::from_millis(500)).await;
        broker.restart(FaultSite::EveryBroker).await.unwrap();
    };
    tokio::join!(transaction.commit(), restart).0.unwrap();
    assert_eq!(delivered(&broker), ["patient"]);
}

#[tokio::test]
async fn a_decision_that_was_not_written_answers_a_later_check() {
    steady_clock();
    let broker = EmbeddedBroker::builder().topic("orders", 4).start().await.unwrap();
    let producer = shop(&broker).when_unreachable(WhenUnreachable::Fail).timeout(Duration::from_secs(60));
    let producer =
        producer.transaction_checker(async |_| unreachable!("the producer knows")).build().unwrap();
    let (dropped, kept) = (begin(&producer, "dropped").await, begin(&producer, "kept").await);
    stop(&broker, &producer).await;
    for error in [dropped.rollback().await.unwrap_err(), kept.commit().await.unwrap_err()] {
        let TransactionError::Transport(error) = error else { panic!("{error}") };
        assert!(
            error.certainty() == Certainty::NotSent && error.elapsed() < Duration::from_secs(20),
            "{error}"
        );
    }
    broker.restart(FaultSite::EveryBroker).await.unwrap();
    producer.confirm_commits(Duration::from_secs(20)).await.unwrap();
    assert_eq!(delivered(&broker), ["kept"]);
}

/// Stops the brokers, and waits until the producer has noticed the end of its connection.
async fn stop(broker: &EmbeddedBroker, producer: &Producer) {
    broker.stop(FaultSite::EveryBroker).await.expect("a running broker");
    let is_closed = |peer: &PeerUsage| peer.connections == 0 || peer.peer == *broker.namesrv();
    wait_for(|| producer.usage().peers.iter().all(is_closed)).await;
}

#[tokio::test]
async fn the_checker_is_not_asked_about_a_transaction_that_is_still_open() {
    let broker = broker().await;
    let asked = Arc::new(Mutex::new(Vec::new()));
    let bodies = asked.clone();
    let producer = shop(&broker).transaction_checker(move |message| {
        bodies.lock().unwrap().push(message.body().clone());
        async { TransactionState::Rollback }
    });
    let producer = producer.build().unwrap();
    let open = begin(&producer, "open").await;
    // The broker asks in the order of the messages.
    drop(begin(&producer, "dropped").await);
    wait_for(|| asked.lock().unwrap().iter().any(|body| body == "dropped")).await;
    open.commit().await.unwrap();
    assert_eq!(delivered(&broker), ["open"]);
    assert!(asked.lock().unwrap().iter().all(|body| body == "dropped"));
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
