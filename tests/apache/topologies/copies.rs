//! `rmq copy` between the topics of one cluster.

use std::{env, time::Instant};

use rocketmq_client::{BatchLimits, Message, MessageQueue, SendOptions};

use crate::support::{
    rmq::words,
    setup::{BUDGET, client, cluster_for_consumers, producer, proxied, started},
};

#[tokio::test(flavor = "multi_thread")]
async fn copies_pass_the_proxy_whatever_the_type_of_their_topic() {
    let (cluster, proxy) = proxied();
    cluster.create_topic("untyped", 1).expect("a running broker");
    let messages = vec![Message::new("untyped", "x"); 5];
    let producer = started(producer(cluster.namesrv())).await;
    producer.send_batch(&messages, SendOptions::default()).await.expect("a running broker");
    for kind in ["DELAY", "TRANSACTION", "FIFO"] {
        let topic = format!("copies-{kind}");
        cluster.create_typed_topic(&topic, 1, kind).expect("a running broker");
        cluster.wait_for_index().expect("a running broker");
        let from = cluster.namesrv();
        let (code, text) = words(&format!(
            "copy -n {from} -t untyped -g {topic} --to-namesrv {proxy} --to-topic {topic} --timeout 60s"
        ))
        .await;
        assert!(code == Some(0) && text.contains("stored 5 messages"), "{text}");
        cluster.wait_for_index().expect("a running broker");
        let queue = MessageQueue::new(&*topic, "broker-a", 0);
        let page =
            client(cluster).admin().timeout(BUDGET).read_queue(&queue, 0).await.expect("a running broker");
        assert_eq!(page.messages.len(), 5);
    }
}

/// Also prints how long that takes. The variable `MESSAGES` sets their number.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_at_the_end_of_a_topic_is_moved_to_the_end_of_its_copy() {
    let count: usize = env::var("MESSAGES").map_or(4_000, |count| count.parse().expect("a number"));
    let cluster = cluster_for_consumers();
    cluster.create_topic("translated", 4).expect("a running broker");
    let producer = started(producer(cluster.namesrv())).await;
    let offsets = client(cluster).offsets().timeout(BUDGET);
    let queues = offsets.queues("translated").await.expect("a topic");
    for queue in &queues {
        let messages = vec![Message::new("translated", vec![b'x'; 100]); count / queues.len()];
        let options = SendOptions::default().with_queue(queue.clone());
        for sent in producer.send_batches(&messages, BatchLimits::default(), options).await.expect("valid") {
            sent.result.expect("a running broker");
        }
    }
    cluster.create_group("translating").expect("a running broker");
    cluster.wait_for_index().expect("a running broker");
    let ends = offsets.latest(queues).await.into_complete().expect("a running broker");
    offsets.commit("translating", ends).await.into_complete().expect("a running broker");
    // In one queue, the copies from four are mixed, so that all of them have to be read.
    for target_queues in [4, 1] {
        let topic = format!("translated-{target_queues}");
        cluster.create_topic(&topic, target_queues).expect("a running broker");
        let copy = format!(
            "copy -n {} -t translated -g {topic} --to-topic {topic} --brokers broker-a --to-brokers broker-a --timeout 60s",
            cluster.namesrv()
        );
        assert_eq!(words(&copy).await.0, Some(0));
        let began = Instant::now();
        assert_eq!(words(&format!("{copy} --groups translating")).await.0, Some(0));
        println!("--groups took {:?} for {count} messages from 4 queues in {target_queues}", began.elapsed());
        let queues = offsets.queues(&topic).await.expect("a topic");
        let committed =
            offsets.committed("translating", queues).await.into_complete().expect("a running broker");
        let consumed: i64 = committed.iter().filter_map(|(_, offset)| *offset).sum();
        assert_eq!(consumed.unsigned_abs(), count as u64 / 4 * 4);
    }
}
