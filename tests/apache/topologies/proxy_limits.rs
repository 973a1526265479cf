//! What Apache's proxy does not do.

use rocketmq_client::{Message, SendOptions};
use rocketmq_transport::Certainty;

use crate::support::setup::{producer, proxied};

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_not_sent_because_its_reply_could_not_arrive() {
    let ((cluster, proxy), topic) = (proxied(), "proxied-requests");
    cluster.create_typed_topic(topic, 1, "NORMAL").unwrap();
    let producer = producer(proxy).build().unwrap();
    let error = producer.request(Message::new(topic, "price"), SendOptions::default()).await.unwrap_err();
    assert_eq!((error.code_id(), error.certainty()), ("RMQ-C24", Certainty::NotSent), "{error}");
    assert!(error.to_string().contains("use the name servers"), "{error}");
}
