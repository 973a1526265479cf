//! Two name servers and two brokers, of which one fails.

use std::time::Duration;

use rocketmq_client::{Message, Producer, SendErrorKind, SendOptions, SendReceipt};
use rocketmq_tests::apache::Member;
use rocketmq_transport::{Certainty, Code, RequestDeadline, Stage, TransportError};
use tokio::{task::JoinSet, time::timeout};

use crate::support::setup::{BUDGET, pair, producer, started, wait_until_idle};

#[tokio::test(flavor = "multi_thread")]
async fn sends_avoid_a_frozen_broker_and_get_its_late_responses_after_it_resumes() {
    let mut cluster = pair().lock().await;
    cluster.create_topic("frozen", 4).expect("running brokers");
    let settings = || producer(cluster.namesrv()).timeout(Duration::from_secs(3));
    let (before, meanwhile) = (settings(), settings());
    let producer = started(before).await;
    let mut patient = SendOptions::default();
    patient.deadline = Some(RequestDeadline::after(BUDGET));
    let mut receipts = send_at_once(&producer, &patient).await;
    assert!(receipts.iter().all(|receipt| receipt.attempts().len() == 1), "{receipts:?}");

    cluster.freeze(Member::Broker(0)).expect("a running process");
    // One producer has a connection from before, the other connects to the frozen broker.
    let producers = [producer, started(meanwhile).await];
    for producer in &producers {
        let passed = send_at_once(producer, &SendOptions::default()).await;
        assert!(passed.iter().all(|receipt| receipt.attempts().len() == 1 || receipt.broker() == "broker-b"));
        assert!(passed.iter().any(|receipt| receipt.attempts().len() == 2), "{passed:?}");
        let spared = send_at_once(producer, &SendOptions::default()).await;
        assert!(spared.iter().all(|receipt| receipt.attempts().len() == 1), "{spared:?}");
        receipts.extend(passed.into_iter().chain(spared));
    }
    let silent_attempts: Vec<_> = receipts.iter().filter_map(silent_attempt).collect();

    cluster.thaw(Member::Broker(0)).expect("a frozen process");
    for silent_attempt in &silent_attempts {
        let late = silent_attempt.late_answer().expect("the connection lives").wait();
        let answer = timeout(BUDGET, late).await.expect("it goes on").expect("it is remembered");
        assert_eq!(answer.code(), Code::SUCCESS);
    }
    producers.iter().for_each(wait_until_idle);
    let late: u64 = producers.iter().flat_map(|producer| producer.usage().peers).map(|peer| peer.late).sum();
    assert!(late >= silent_attempts.len() as u64, "{late} of {}", silent_attempts.len());
    let store = cluster.dump("frozen").expect("running brokers");
    assert_eq!(store.len(), receipts.len() + silent_attempts.len());
    for receipt in &receipts {
        let copies = store.iter().filter(|record| record.msg_id == receipt.message_id());
        let brokers: Vec<_> = copies.map(|record| &*record.broker).collect();
        match silent_attempt(receipt) {
            Some(_) => assert_eq!(brokers, ["broker-a", "broker-b"]),
            None => assert_eq!(brokers, [receipt.broker()]),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_name_server_that_is_frozen_fails_no_send() {
    let mut cluster = pair().lock().await;
    cluster.create_topic("frozen-first", 4).expect("running brokers");
    let list = cluster.name_servers().iter().map(ToString::to_string).collect::<Vec<_>>().join(";");
    let builder = Producer::builder("apache-suite").namesrv(&list).timeout(Duration::from_secs(3));
    cluster.freeze(Member::NameServer(0)).expect("a running process");
    let producer = started(builder).await;
    for _ in 0..100 {
        producer.send(Message::new("frozen-first", "body")).await.expect("one name server is enough");
    }
    cluster.thaw(Member::NameServer(0)).expect("a frozen process");
    wait_until_idle(&producer);
    assert_eq!(cluster.dump("frozen-first").expect("running brokers").len(), 100);
}

/// Sends so many messages at the same time that each broker is the first choice for some.
async fn send_at_once(producer: &Producer, options: &SendOptions) -> Vec<SendReceipt> {
    let send = |_| {
        let (producer, options) = (producer.clone(), options.clone());
        async move { producer.send_with(Message::new("frozen", "body"), options).await }
    };
    let sends: JoinSet<_> = (0..64).map(send).collect();
    let outcomes = sends.join_all().await;
    outcomes.into_iter().map(|sent| sent.unwrap_or_else(|error| panic!("{error}"))).collect()
}

/// The error of the attempt at the frozen broker, if there was one.
fn silent_attempt(receipt: &SendReceipt) -> Option<&TransportError> {
    let [first, _] = receipt.attempts() else { return None };
    assert_eq!((first.broker(), first.certainty()), ("broker-a", Some(Certainty::Unknown)), "{first}");
    let Some(SendErrorKind::Transport(error)) = first.error() else { panic!("{first}") };
    assert_eq!(
        (error.stage(), error.received_since_written()),
        (Stage::AwaitingResponse, Some(false)),
        "{error}"
    );
    Some(error)
}
