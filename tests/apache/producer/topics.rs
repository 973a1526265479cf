//! Topics that do not exist yet.

use rocketmq_client::{Message, RouteErrorKind, SendErrorKind};
use rocketmq_tests::apache::BrokerSpec;
use rocketmq_transport::{Certainty, Stage};

use crate::support::setup::{cluster, cluster_of, producer, started};

#[tokio::test]
async fn the_first_send_creates_a_topic_if_the_broker_allows_it() {
    let cluster = cluster();
    let producer = started(producer(cluster.namesrv())).await;
    let receipt = producer.send(Message::new("made-by-send", "body")).await.expect("the broker makes topics");
    cluster.wait_for_route("made-by-send", |_| true).expect("the broker registers the topic");
    let stored = cluster.dump("made-by-send").expect("a running broker");
    let [dumped] = &stored[..] else { panic!("one message was sent: {stored:?}") };
    assert_eq!(dumped.msg_id, receipt.message_id());
}

#[tokio::test]
async fn a_send_to_an_unknown_topic_fails_if_the_broker_does_not_create_it() {
    let cluster = cluster_of(BrokerSpec::new("broker-a").with("autoCreateTopicEnable", "false"));
    let producer = started(producer(cluster.namesrv())).await;
    let error =
        producer.send(Message::new("nobody-made-it", "body")).await.expect_err("there is no such topic");
    let SendErrorKind::Route(cause) = error.kind() else { panic!("{error}") };
    assert_eq!(cause.kind(), RouteErrorKind::TopicNotFound);
    assert_eq!((error.stage(), error.certainty()), (Stage::Route, Certainty::NotSent));
    assert!(error.to_string().contains("nobody-made-it"), "{error}");

    cluster.create_topic("made-by-hand", 4).expect("a running broker");
    producer.send(Message::new("made-by-hand", "body")).await.expect("the topic is there");
}
