//! Messages that are not sent, and those that a broker refuses.

use std::time::Duration;

use futures_util::future::join_all;
use rocketmq_client::{AutoBatch, BatchLimits, Delay, Message, SendErrorKind, SendOptions};
use rocketmq_tests::apache::{BrokerSpec, ClusterSpec};
use rocketmq_transport::Certainty;

use crate::support::{
    setup::{cluster, producer, start, started},
    workload::MAX_SIZE,
};

#[tokio::test]
async fn empty_and_too_large_bodies_are_refused_without_a_request() {
    let cluster = cluster();
    cluster.create_topic("refused", 1).expect("a running broker");
    let producer = started(producer(cluster.namesrv())).await;
    for (size, named) in [(0, "empty"), (MAX_SIZE + 1, "4194304")] {
        let error = producer.send(Message::new("refused", vec![0; size])).await.expect_err(named);
        assert!(matches!(error.kind(), SendErrorKind::InvalidMessage(_)), "{error}");
        assert!(error.to_string().contains(named), "{error}");
        assert_eq!(error.certainty(), Certainty::Refused);
        assert!(error.attempts().is_empty(), "{error}");
    }
    producer.send(Message::new("refused", vec![0; MAX_SIZE])).await.expect("the limit itself is allowed");
    assert_eq!(cluster.dump("refused").expect("a running broker").len(), 1);
}

#[tokio::test]
async fn a_delay_at_a_broker_without_its_timer_is_refused() {
    let cluster = cluster();
    cluster.create_topic("no-timer", 1).expect("a running broker");
    let message = Message::new("no-timer", "later").with_delay(Delay::After(Duration::from_secs(60)));
    let error = started(producer(cluster.namesrv())).await.send(message).await.unwrap_err();
    assert!(error.to_string().contains("timerWheelEnable is false"), "{error}");
    assert_eq!((error.certainty(), error.attempts().len()), (Certainty::Refused, 1), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_split_for_a_broker_with_a_small_limit() {
    for version in ["5.5.0", "4.9.7"] {
        let brokers = vec![BrokerSpec::new("broker-a").with("maxMessageSize", "65536")];
        let cluster = start(ClusterSpec { version: version.to_owned(), brokers, ..ClusterSpec::default() });
        cluster.create_topic("small", 2).expect("a running broker");
        let messages = vec![Message::new("small", vec![b'x'; 2_000]); 300];
        // Each producer has to find the limit itself.
        let [sending, submitting, ordered, listing] =
            [(); 4].map(|()| producer(cluster.namesrv()).auto_batch(AutoBatch::default()).build().unwrap());
        for sent in join_all(messages.iter().map(|message| sending.send(message.clone()))).await {
            sent.unwrap_or_else(|error| panic!("{error}"));
        }
        for message in &messages {
            drop(submitting.submit(message.clone()).await.unwrap());
            drop(ordered.submit(message.clone().with_sharding_key("a").unwrap()).await.unwrap());
        }
        tokio::try_join!(submitting.flush(), ordered.flush()).unwrap_or_else(|error| panic!("{error}"));
        let sent = listing.send_batches(&messages, BatchLimits::default(), SendOptions::default()).await;
        assert!(sent.unwrap().iter().all(|sent| sent.result.is_ok()), "{version}");
        assert_eq!(cluster.dump("small").expect("a running broker").len(), 1_200, "{version}");
    }
}

/// Since 5.1.4 the proxy reports the failure under an opaque of its own, so it cannot be taken for a refusal
/// of this send.
#[cfg(feature = "slow")]
#[tokio::test]
async fn a_send_that_the_proxy_cannot_forward_times_out_and_the_log_has_the_response() {
    let log = rocketmq_transport::test_support::LogSink::install();
    let mut cluster = start(ClusterSpec::default());
    cluster.create_typed_topic("unforwarded", 1, "NORMAL").expect("a running broker");
    let proxy = cluster.start_proxy().expect("a running cluster");
    let producer = started(producer(proxy.address())).await;
    producer.send(Message::new("unforwarded", "apples")).await.unwrap();
    cluster.kill(rocketmq_tests::apache::Member::Broker(0)).expect("a running broker");
    let error = producer.send(Message::new("unforwarded", "apples")).await.unwrap_err();
    assert!(error.certainty() == Certainty::Unknown && error.to_string().contains("RMQ-T01"), "{error}");
    assert!(!log.with_message("unsolicited response").is_empty());
}
