//! Properties by which a broker decides where and when a message is delivered: priorities, lite topics and
//! light message queues.

use std::time::Duration;

use rocketmq_client::{
    AutoBatch, BrokerSelection, Delay, Message, MessageQueue, SendOptions, TopicChange, TopicMessageType,
};
use rocketmq_tests::apache::Cluster;

use crate::{
    pop::basics::{from_start, next},
    support::setup::{
        BUDGET, client, cluster_for_consumers, cluster_of, cluster_of_version_four, producer, proxied,
        serving_consumers, started,
    },
};

const PULL_MESSAGE: i32 = 11;

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_receives_higher_priorities_first() {
    let cluster = cluster_for_consumers();
    let client = client(cluster);
    cluster.create_topic("priorities", 8).unwrap();
    let mut change = TopicChange::default();
    change.message_type = Some(TopicMessageType::Priority);
    let admin = client.admin().timeout(BUDGET);
    admin.update_topic("priorities", change, &BrokerSelection::All).await.unwrap();
    let again = admin.update_topic("priorities", change, &BrokerSelection::All).await.unwrap();
    assert_eq!(format!("{again:?}").matches("Some(Priority)").count(), 2, "before and after: {again:?}");

    let producer = started(producer(cluster.namesrv())).await;
    let mut pending = Vec::new();
    // One message for each queue. After a POP the broker locks its queue to commit the offset, and the next
    // POP passes over a locked queue. So a second message there could be overtaken.
    for priority in [4, 1, 6, 0, 9, 2, 5, 3] {
        let message = Message::new("priorities", "job").with_priority(priority);
        pending.push((priority, producer.submit(message).await.unwrap()));
    }
    for (priority, send) in pending {
        assert_eq!(send.await.unwrap().queue().id(), u32::from(priority.min(7)));
    }
    cluster.wait_for_index().unwrap();
    let consumer = from_start(&client, "priorities", "priorities").max_buffered(1).build().unwrap();
    let mut received = Vec::new();
    for _ in 0..8 {
        let delivery = next(&consumer).await;
        received.extend(delivery.priority());
        delivery.ack().await.unwrap();
    }
    assert_eq!(received, [9, 6, 5, 4, 3, 2, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_a_delay_and_a_transaction_cancel_a_priority() {
    let cluster = cluster_for_consumers();
    cluster.create_typed_topic("no-priority", 4, "PRIORITY").unwrap();
    let producer = started(producer(cluster.namesrv())).await;
    let message = || Message::new("no-priority", "job").with_priority(3);
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new("no-priority", "broker-a", 1));
    for message in [message().with_sharding_key("k").unwrap(), message().with_delay(Delay::Level(1))] {
        producer.send_with(message, options.clone()).await.unwrap();
    }
    producer.begin_transaction(message(), options).await.unwrap().commit().await.unwrap();
    let consumer = from_start(&client(cluster), "no-priority", "no-priority").build().unwrap();
    for _ in 0..3 {
        let delivery = next(&consumer).await;
        assert_eq!(delivery.queue().id(), 1);
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_takes_only_messages_with_a_priority_for_such_a_topic() {
    let (cluster, proxy) = proxied();
    cluster.create_typed_topic("proxied-priority", 4, "PRIORITY").unwrap();
    let producer = started(producer(proxy)).await;
    let message = Message::new("proxied-priority", "job");
    assert_eq!(producer.send(message.clone().with_priority(2)).await.unwrap().queue().id(), 2);
    let error = producer.send(message).await.unwrap_err();
    assert!(error.to_string().contains("expected type is PRIORITY"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn apaches_broker_ignores_a_start_deliver_time() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("not-hosted", 1).unwrap();
    let producer = started(producer(cluster.namesrv()).start_deliver_time()).await;
    producer.send(Message::new("not-hosted", "job").with_delay(Delay::After(1_000 * BUDGET))).await.unwrap();
    let consumer = from_start(&client(cluster), "not-hosted", "not-hosted").build().unwrap();
    assert!(next(&consumer).await.property("__STARTDELIVERTIME").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn light_queues_and_lite_topics_get_their_messages_and_the_parent_topic_can_be_read() {
    let cluster = cluster_of(
        serving_consumers("broker-a").with("enableLmq", "true").with("enableMultiDispatch", "true"),
    );
    let client = client(&cluster);
    let batching = started(producer(cluster.namesrv()).auto_batch(AutoBatch::default())).await;
    let producer = started(producer(cluster.namesrv())).await;
    for (topic, kind, (name, value), queues) in [
        ("light", "NORMAL", ("INNER_MULTI_DISPATCH", "%LMQ%a,%LMQ%b"), &["%LMQ%a", "%LMQ%b"][..]),
        ("lite", "LITE", ("__LITE_TOPIC", "user-7"), &["%LMQ%$lite$user-7"]),
    ] {
        cluster.create_typed_topic(topic, 1, kind).unwrap();
        let message = |body: &'static str| Message::new(topic, body).with_property(name, value).unwrap();
        // The first would not reach the queues. The second would reach them before its commit.
        let batch = producer.send_batch(&[message("in a batch")], SendOptions::default()).await;
        let half = producer.begin_transaction(message("undecided"), SendOptions::default()).await;
        batching.send(message("alone")).await.unwrap();
        producer.send(message("alone").with_sharding_key(value).unwrap()).await.unwrap();
        for _ in 0..3 {
            drop(producer.submit(message("alone")).await.unwrap());
        }
        producer.flush().await.unwrap();
        cluster.wait_for_index().unwrap();
        for queue in queues {
            let records = pull(&cluster, queue);
            assert_eq!(["alone", "undecided"].map(|body| records.matches(body).count()), [5, 0], "{queue}");
        }
        assert_eq!([batch.unwrap_err().code_id(), half.unwrap_err().code_id()], ["RMQ-C01"; 2]);
        let consumer = from_start(&client, topic, topic).build().unwrap();
        for _ in 0..5 {
            let delivery = next(&consumer).await;
            assert_eq!(delivery.property(name), Some(value));
            delivery.ack().await.unwrap();
        }
    }
    // The longest names still fit into the name of a folder.
    let (parent, name) = ("p".repeat(127), "n".repeat(121));
    cluster.create_typed_topic(&parent, 1, "LITE").unwrap();
    producer
        .send(Message::new(&*parent, "long").with_property("__LITE_TOPIC", &name).unwrap())
        .await
        .unwrap();
    cluster.wait_for_index().unwrap();
    assert!(pull(&cluster, &format!("%LMQ%${parent}${name}")).contains("long"));
    let error = client.pull_consumer("readers", "%LMQ%a").build().unwrap().start().await.unwrap_err();
    assert_eq!(error.code_id(), "RMQ-C03", "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_light_queues_gets_no_message_for_one() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("no-light", 1).unwrap();
    let producer = started(producer(cluster.namesrv())).await;
    let message = || Message::new("no-light", "job");
    for (name, value) in [("__LITE_TOPIC", "user-7"), ("INNER_MULTI_DISPATCH", "%LMQ%a")] {
        let error = producer.send(message().with_property(name, value).unwrap()).await.unwrap_err();
        assert!(error.to_string().contains("enableLmq=true"), "{error}");
    }
    assert_eq!(producer.send(message()).await.unwrap().queue_offset(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lite_topic_is_not_sent_to_version_four() {
    let cluster = cluster_of_version_four();
    cluster.create_topic("no-lite", 1).unwrap();
    let message = Message::new("no-lite", "job").with_property("__LITE_TOPIC", "user-7").unwrap();
    let error = started(producer(cluster.namesrv())).await.send(message).await.unwrap_err();
    assert!(error.to_string().contains("a lite topic needs RocketMQ 5.5.0"), "{error}");
}

/// The broker adds the delay to the time, and delivers the message at once if that overflows.
#[tokio::test(flavor = "multi_thread")]
async fn the_longest_delays_are_refused() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("never-due", 1).unwrap();
    let producer = started(producer(cluster.namesrv())).await;
    for delay in [Duration::from_millis(i64::MAX.unsigned_abs()), Duration::MAX] {
        let message = Message::new("never-due", "job").with_delay(Delay::After(delay));
        let error = producer.send(message).await.unwrap_err();
        assert!(error.to_string().contains("timer message illegal"), "{error}");
    }
}

/// The records of a light queue, as text. It has no route, so only its broker can be asked.
fn pull(cluster: &Cluster, queue: &str) -> String {
    let mut fields = vec![("consumerGroup", "TOOLS_CONSUMER"), ("topic", queue), ("maxMsgNums", "32")];
    fields.extend([("sysFlag", "4"), ("subscription", "*"), ("expressionType", "TAG")]);
    fields.extend(
        ["queueId", "queueOffset", "commitOffset", "suspendTimeoutMillis", "subVersion"]
            .map(|name| (name, "0")),
    );
    cluster.request(0, PULL_MESSAGE, &fields, "").unwrap_or_else(|error| panic!("{error}"))
}
