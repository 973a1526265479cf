//! Consumers that start beside members of a lost machine. Each question to such a member holds one of the
//! broker's 16 admin threads for 10 s, and those threads also serve the queue locks of all groups.

use std::{net::SocketAddr, time::Duration};

use rocketmq_client::MessageFilter;
use rocketmq_tests::any_consumer::AnyConsumer;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout_at},
};

use super::conflicts::run;
use crate::support::{
    consumer_cases::for_all,
    setup::{BUDGET, client, cluster_for_consumers},
};

#[tokio::test]
async fn a_consumer_beside_frozen_members_holds_at_most_one_thread_of_the_broker() {
    let cluster = cluster_for_consumers();
    // In 19 s, two questions can begin one after the other.
    let cases = [("frozen-all", MessageFilter::All, 1), ("frozen-tags", MessageFilter::tags(["A"]), 2)];
    for_all(cases, async |(name, filter, limit)| {
        cluster.create_topic(name, 1).unwrap();
        let frozen = for_all(0..4, async |number| register(cluster.brokers()[0], name, number).await).await;
        let end = Instant::now() + Duration::from_secs(19);
        let consumer =
            AnyConsumer::Pop(client(cluster).pop_consumer(name, name).filter(filter).build().unwrap());
        run(&consumer);
        let (started, questions) =
            tokio::join!(consumer.start(), for_all(frozen, async |it| count_questions(it, end).await));
        consumer.shutdown(BUDGET).await;
        started.unwrap();
        assert!((1..=limit).contains(&questions.iter().sum::<usize>()), "{name}: {questions:?}");
    })
    .await;
}

/// Registers a POP consumer of the group and topic `name`, which will respond to nothing.
async fn register(broker: SocketAddr, name: &str, number: u32) -> TcpStream {
    let header = json!({"code": 34, "flag": 0, "language": "JAVA", "opaque": 1, "version": 407}).to_string();
    let body = json!({"clientID": format!("10.0.0.1@1#{number}@noshare"), "consumerDataSet": [{
        "groupName": name, "consumeType": "CONSUME_ACTIVELY", "messageModel": "CLUSTERING",
        "subscriptionDataSet": [{"topic": name, "subString": "*"}],
    }]})
    .to_string();
    let lengths = [4 + header.len() + body.len(), header.len()].map(|length| (length as u32).to_be_bytes());
    let mut stream = TcpStream::connect(broker).await.expect("a running broker");
    let frame = [lengths.as_flattened(), header.as_bytes(), body.as_bytes()].concat();
    stream.write_all(&frame).await.expect("an open connection");
    // The response, or the notification that the members have changed.
    stream.read_u32().await.expect("an open connection");
    stream
}

/// Counts the requests for the running info that arrive until `end`.
async fn count_questions(mut stream: TcpStream, end: Instant) -> usize {
    let mut received = Vec::new();
    timeout_at(end, stream.read_to_end(&mut received)).await.expect_err("the broker keeps the connection");
    String::from_utf8_lossy(&received).matches("jstackEnable").count()
}
