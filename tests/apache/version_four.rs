//! What version 4 lacks, and what the client makes up for.

use std::time::Duration;

use rocketmq_client::{Delay, Message};
use rocketmq_transport::Certainty;

use crate::setup::{BUDGET, client, cluster_of_version_four, producer};

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_by_time_is_refused_before_anything_is_stored() {
    let (cluster, topic) = (cluster_of_version_four(), "four-timer");
    cluster.create_topic(topic, 1).unwrap();
    let message = Message::new(topic, "later").with_delay(Delay::After(Duration::from_secs(10)));
    let error = producer(cluster.namesrv()).build().unwrap().send(message).await.unwrap_err();
    assert_eq!((error.code_id(), error.certainty()), ("RMQ-C24", Certainty::NotSent), "{error}");
    assert!(error.to_string().contains("the broker has 4.9.7; use a delay level"), "{error}");
    let offsets = client(cluster).offsets().timeout(BUDGET);
    let latest = offsets.latest(offsets.queues(topic).await.unwrap()).await.into_complete().unwrap();
    assert_eq!(latest[0].1, 0);
}
