//! What Apache's proxy does not do.

use std::{collections::HashMap, time::Duration};

use rocketmq_client::{Message, MessageFilter, MessageQueue, QueuePosition, SendOptions};
use rocketmq_transport::Certainty;
use tokio::time::{Instant, timeout};

use crate::support::setup::{BUDGET, client_at, producer, proxied};

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_not_sent_because_its_reply_could_not_arrive() {
    let ((cluster, proxy), topic) = (proxied(), "proxied-requests");
    cluster.create_typed_topic(topic, 1, "NORMAL").unwrap();
    let producer = producer(proxy).build().unwrap();
    let error = producer.request(Message::new(topic, "price"), SendOptions::default()).await.unwrap_err();
    assert_eq!((error.code_id(), error.certainty()), ("RMQ-C24", Certainty::NotSent), "{error}");
    assert!(error.to_string().contains("use the name servers"), "{error}");
}

/// The proxy drops responses while it writes a long one. Without a repeat, a queue would wait for the
/// deadline of its pull: 10 s or more.
#[tokio::test(flavor = "multi_thread")]
async fn no_queue_of_a_backlog_waits_for_a_dropped_response() {
    let ((cluster, proxy), topic) = (proxied(), "proxied-backlog");
    cluster.create_typed_topic(topic, 8, "NORMAL").unwrap();
    let producer = producer(cluster.namesrv()).build().unwrap();
    let batch = vec![Message::new(topic, vec![b'.'; 4_000]); 100];
    for number in 0..80 {
        let mut options = SendOptions::default();
        options.queue = Some(MessageQueue::new(topic, "broker-a", number % 8));
        producer.send_batch(&batch, options).await.unwrap();
    }
    let member = client_at(proxy).group_consumer(topic).subscribe(topic, MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    let (mut last, mut longest) = (HashMap::new(), Duration::ZERO);
    for _ in 0..8_000 {
        let delivery = timeout(BUDGET, member.receive()).await.expect("a message in time").unwrap();
        if let Some(before) = last.insert(delivery.queue().id(), Instant::now()) {
            longest = longest.max(before.elapsed());
        }
        delivery.ack();
    }
    println!("the longest pause of a queue: {longest:?}");
    assert!(longest < Duration::from_secs(10), "{longest:?}");
    member.shutdown(BUDGET).await;
}
