//! The POP consumer with the real broker.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use rocketmq_client::{
    Client, Delivery, Message, PopConsumer, PopConsumerBuilder, ReceiveError, ReceivedMessage,
    RouteErrorKind, StartPosition,
};
use rocketmq_tests::apache::{Cluster, Dumped, run_java};
use sha2::{Digest, Sha256};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::support::{
    relay::client_without_topic_settings,
    setup::{BUDGET, client, cluster, cluster_for_consumers, cluster_of_version_four},
    workload,
};

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_both_producers_arrive_as_apaches_consumer_receives_them() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("received", 4).expect("a running broker");
    let client = client(cluster);
    let mut sent = send(&client, (0..OWN_MESSAGES).map(|number| workload::message("received", number))).await;
    sent.extend(send_with_java(cluster, "received"));
    assert_received(cluster, &client, "received", sent).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_are_stored_as_one_record_arrive_as_apaches_consumer_receives_them() {
    let cluster = cluster_for_consumers();
    cluster.create_topic_of_batches("batches", 1).expect("a running broker");
    let sent = send_with_java(cluster, "batches");
    assert_received(cluster, &client_without_topic_settings(cluster), "batches", sent.into_iter().collect())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_delivered_again_until_it_is_acked() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("again", 1).expect("a running broker");
    let client = client(cluster);
    let actions = ["ack", "ignore", "retry", "extend", "extend and ack"];
    send(&client, actions.map(|action| Message::new("again", action))).await;
    let consumer = from_start(&client, "forgetful", "again").invisible_time(INVISIBLE_TIME);
    let consumer = consumer.build().expect("the settings are valid");
    let mut extended = None;
    for _ in actions {
        let mut delivery = next(&consumer).await;
        assert_eq!(delivery.attempt(), 1, "{delivery:?}");
        let settled = match &delivery.body()[..] {
            b"ack" => delivery.ack().await,
            b"retry" => delivery.retry_after(Duration::from_secs(1)).await,
            b"extend" => {
                let result = delivery.extend(Duration::MAX).await;
                extended = Some(delivery);
                result
            }
            b"extend and ack" => match delivery.extend(INVISIBLE_TIME).await {
                Ok(()) => delivery.ack().await,
                Err(error) => Err(error),
            },
            _ => Ok(()),
        };
        settled.unwrap_or_else(|error| panic!("{error}"));
    }

    let mut again = BTreeSet::new();
    for _ in 0..2 {
        let delivery = next(&consumer).await;
        assert_eq!((delivery.attempt(), delivery.topic()), (2, "again"), "{delivery:?}");
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
        again.insert(delivery.body().to_vec());
    }
    assert_eq!(again, BTreeSet::from([b"ignore".to_vec(), b"retry".to_vec()]));
    // The others would come at about the same time.
    assert_none_on_its_way(&consumer).await;
    extended.expect("one was extended").ack().await.unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_messages_of_many_queues_arrive_although_they_fit_no_single_response() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("large", 8).expect("a running broker");
    let client = client(cluster);
    let sent = send(&client, (0..16).map(|_| Message::new("large", vec![b'x'; 4 << 20]))).await;
    let consumer = from_start(&client, "readers", "large").build().expect("the settings are valid");
    let mut received = BTreeSet::new();
    for _ in 0..sent.len() {
        let delivery = next(&consumer).await;
        assert_eq!(delivery.attempt(), 1, "{delivery:?}");
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
        received.insert(delivery.message_id().to_owned());
    }
    assert_eq!(received, sent);
}

#[tokio::test]
async fn a_missing_topic_is_an_error() {
    let cluster = cluster_for_consumers();
    let client = client(cluster);
    let consumer = client.pop_consumer("readers", "nobody-made-it").build().expect("the settings are valid");
    let error = refusal(&consumer).await;
    let ReceiveError::Route(cause) = &error else { panic!("{error}") };
    assert_eq!(cause.kind(), RouteErrorKind::TopicNotFound);
}

#[tokio::test]
async fn brokers_without_pop_refuse_to_deliver_and_the_error_names_what_is_missing_and_what_works() {
    for (cluster, missing) in [(cluster_of_version_four(), "RocketMQ 5.0.0"), (cluster(), "timerWheelEnable")]
    {
        cluster.create_topic("no-pop", 1).expect("a running broker");
        let consumer =
            client(cluster).pop_consumer("readers", "no-pop").build().expect("the settings are valid");
        let error = refusal(&consumer).await;
        assert!(matches!(error, ReceiveError::Refused(_)), "{error}");
        for part in [missing, "GroupConsumer"] {
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}

/// A consumer that begins at the first message of the topic.
pub(crate) fn from_start(client: &Client, group: &str, topic: &str) -> PopConsumerBuilder {
    client.pop_consumer(group, topic).start(StartPosition::Earliest).ack_timeout(BUDGET)
}

/// The next message.
pub(crate) async fn next(consumer: &PopConsumer) -> Delivery {
    let received = timeout(PATIENCE, consumer.receive()).await.expect("a message in time");
    received.unwrap_or_else(|error| panic!("{error}"))
}

/// The error of a consumer that receives nothing.
pub(crate) async fn refusal(consumer: &PopConsumer) -> ReceiveError {
    timeout(PATIENCE, consumer.receive()).await.expect("an error in time").expect_err("no message can come")
}

/// Waits until the offsets of `group` have passed all messages of `topic`.
pub(crate) async fn wait_until_passed(client: &Client, group: &str, topic: &str) {
    let offsets = client.offsets().timeout(BUDGET);
    let queues = offsets.queues(topic).await.expect("the topic exists");
    let latest = offsets.latest(queues.clone()).await.into_complete().expect("a running broker");
    let began = Instant::now();
    loop {
        let all = offsets.committed(group, queues.clone()).await.into_complete().expect("a running broker");
        if all.iter().zip(&latest).all(|((_, committed), (_, latest))| committed.unwrap_or(0) >= *latest) {
            return;
        }
        assert!(
            began.elapsed() < PATIENCE,
            "{group} has committed {all:?}, but the queues end at {latest:?}"
        );
        sleep(Duration::from_millis(100)).await;
    }
}

/// Checks that the broker has nothing more for `consumer`, however slowly it works through the topic.
pub(crate) async fn assert_drained(client: &Client, consumer: &PopConsumer, group: &str, topic: &str) {
    tokio::select! {
        received = consumer.receive() => panic!("{received:?}"),
        () = wait_until_passed(client, group, topic) => {}
    }
    assert_none_on_its_way(consumer).await;
}

/// Checks that no message is on its way to `consumer`. Call it after an event that shows that the broker
/// would have sent it.
pub(crate) async fn assert_none_on_its_way(consumer: &PopConsumer) {
    let another = timeout(Duration::from_secs(3), consumer.receive()).await;
    assert!(another.is_err(), "{another:?}");
}

/// Sends all messages, and returns their ids.
pub(crate) async fn send(client: &Client, messages: impl IntoIterator<Item = Message>) -> BTreeSet<String> {
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("the settings are valid");
    let send = |message: &Message| {
        let (producer, message) = (producer.clone(), message.clone());
        async move { producer.send(message).await.unwrap_or_else(|error| panic!("{error}")) }
    };
    let messages: Vec<_> = messages.into_iter().collect();
    let mut ids = BTreeSet::new();
    for messages in messages.chunks(CONCURRENCY) {
        let receipts = messages.iter().map(send).collect::<JoinSet<_>>().join_all().await;
        ids.extend(receipts.iter().map(|receipt| receipt.message_id().to_owned()));
    }
    ids
}

/// Sends messages in each way that Apache's producer has, and returns their ids.
pub(crate) fn send_with_java(cluster: &Cluster, topic: &str) -> Vec<String> {
    let printed = run_java("5.5.0", "Produce", &[&cluster.namesrv().to_string(), topic]);
    printed.unwrap_or_else(|error| panic!("{error}")).lines().map(str::to_owned).collect()
}

/// Receives and acks the messages with the ids `sent`, and compares each with what Apache's consumer
/// receives.
async fn assert_received(cluster: &Cluster, client: &Client, topic: &str, sent: BTreeSet<String>) {
    let consumer = from_start(client, "readers", topic).build().expect("the settings are valid");
    let mut received = HashMap::new();
    while received.len() < sent.len() {
        let delivery = next(&consumer).await;
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
        let message = delivery.message().clone();
        let earlier = received.insert(message.message_id().to_owned(), message);
        assert!(earlier.is_none(), "received twice: {earlier:?}");
    }
    assert_eq!(received.keys().cloned().collect::<BTreeSet<_>>(), sent);
    assert_same_as_java(cluster, topic, received.into_values().collect());
}

/// Compares `received`, which must be all the topic's messages, with what Apache's consumer receives.
pub(crate) fn assert_same_as_java(cluster: &Cluster, topic: &str, mut received: Vec<ReceivedMessage>) {
    let dumped = cluster.dump(topic).expect("a running broker");
    received.sort_by_key(|message| {
        let queue = message.queue();
        (queue.broker().to_owned(), queue.id(), message.queue_offset())
    });
    assert_eq!(received.len(), dumped.len());
    received.iter().zip(&dumped).for_each(|(message, dumped)| assert_same(message, dumped));
}

fn assert_same(message: &ReceivedMessage, dumped: &Dumped) {
    let digest: String = Sha256::digest(message.body()).iter().map(|byte| format!("{byte:02x}")).collect();
    let keys = message.keys().collect::<Vec<_>>().join(" ");
    let queue = message.queue();
    assert_eq!((message.topic(), queue.topic()), (&*dumped.topic, &*dumped.topic));
    assert_eq!((queue.broker(), i32::try_from(queue.id())), (&*dumped.broker, Ok(dumped.queue_id)));
    assert_eq!((message.queue_offset(), message.message_id()), (dumped.queue_offset, &*dumped.msg_id));
    assert_eq!((message.attempt(), message.flag()), (1, dumped.flag));
    assert_eq!((message.tag(), &*keys), (dumped.tags.as_deref(), dumped.keys.as_deref().unwrap_or_default()));
    assert_eq!((message.body().len(), &digest), (dumped.body_len, &dumped.body_sha256));
    let dumped = dumped.properties.iter().map(|(name, value)| (&**name, &**value));
    // Apache's consumer adds these to each message.
    let stored = dumped.filter(|(name, _)| !["MIN_OFFSET", "MAX_OFFSET"].contains(name));
    assert_eq!(message.properties().collect::<BTreeMap<_, _>>(), stored.collect());
}

/// The number of messages from our own producer. One of them has a property of 30,000 bytes.
pub(crate) const OWN_MESSAGES: usize = 600;
const CONCURRENCY: usize = 64;
/// Longer than an ack takes on a busy machine.
const INVISIBLE_TIME: Duration = Duration::from_secs(10);
/// Longer than any delivery takes, also after a restart.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
