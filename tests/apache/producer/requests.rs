//! Requests and their replies, with the real broker and Apache's clients.

use std::time::Duration;

use futures_util::future::join_all;
use rocketmq_client::{Client, EmbeddedBroker, Message, Producer, QueuePosition, RequestError, SendOptions};
use rocketmq_tests::apache::run_java;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    pull::basics as pull,
    support::setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four},
};

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_replies_pass_between_ours_and_apaches_clients() {
    for (cluster, version) in [(cluster_for_consumers(), "5.5.0"), (cluster_of_version_four(), "4.9.7")] {
        for topic in TOPICS {
            cluster.create_topic(topic, 2).expect("a running broker");
        }
        assert_replied(&cluster.namesrv().to_string(), version).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_embedded_broker_passes_them_as_well() {
    for version in ["5.5.0", "4.9.7"] {
        let broker = TOPICS.iter().fold(EmbeddedBroker::builder(), |builder, topic| builder.topic(*topic, 2));
        let broker = broker.start().await.expect("there are free ports");
        assert_replied(broker.namesrv().as_str(), version).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_answered_after_another_producer_of_its_client_has_left() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("left-alone", 1).expect("a running broker");
        let client = client(cluster);
        let replied = tokio::spawn(reply_with_ours(client.clone(), "left-alone", 3));
        let [first, second] = ["first-askers", "second-askers"]
            .map(|group| client.producer(group).timeout(BUDGET).build().expect("the settings are valid"));
        for producer in [&first, &second] {
            let reply = producer.request(Message::new("left-alone", "a"), SendOptions::default()).await;
            assert_eq!(reply.unwrap_or_else(|error| panic!("{error}")).body(), "ours: a");
        }
        // A broker forgets the connection of the client that a request to unregister names.
        first.shutdown(BUDGET).await;
        let reply = second.request(Message::new("left-alone", "b"), SendOptions::default()).await;
        assert_eq!(reply.unwrap_or_else(|error| panic!("{error}")).body(), "ours: b");
        replied.await.expect("each reply was accepted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_reply_is_refused_while_other_producers_of_the_client_come_and_go() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        for topic in ["churning", "churning-others"] {
            cluster.create_topic(topic, 1).expect("a running broker");
        }
        let replied = tokio::spawn(reply_with_ours(client(cluster), "churning", 100));
        let client = client(cluster);
        let producer = client.producer("askers").timeout(BUDGET).build().expect("the settings are valid");
        let ask = async {
            for _ in 0..100 {
                let reply = producer.request(Message::new("churning", "a"), SendOptions::default()).await;
                reply.unwrap_or_else(|error| panic!("{error}"));
            }
        };
        let churn = async {
            loop {
                let other = client.producer("others").build().expect("valid settings");
                other.send(Message::new("churning-others", "a")).await.expect("a running broker");
                other.shutdown(BUDGET).await;
            }
        };
        tokio::select! {
            () = ask => replied.await.expect("each reply was accepted at once"),
            () = churn => {}
        }
    }
}

/// Runs `tests/fixtures/java/RequestReply.java`, which requests a reply and then replies.
async fn assert_replied(namesrv: &str, version: &'static str) {
    let client = Client::builder().namesrv(namesrv).build().expect("the settings are valid");
    let gone = leave_requests(namesrv).await;
    let namesrv = namesrv.to_owned();
    let java = spawn_blocking(move || run_java(version, "RequestReply", &[&namesrv, TOPICS[0], TOPICS[1]]));
    // If Java fails, the test ends with its error at once.
    let java = async { java.await.expect("it does not panic").unwrap_or_else(|error| panic!("{error}")) };
    let ours = async {
        reply_to_java(&client, gone).await;
        let producer = client.producer("askers").timeout(2 * BUDGET).build().expect("the settings are valid");
        for (body, expected) in [("two apples", 10), ("large", 11_999), ("stop", 4)] {
            let reply = producer.request(Message::new(TOPICS[0], body), SendOptions::default()).await;
            let reply = reply.unwrap_or_else(|error| panic!("{error}"));
            assert_eq!((reply.body().len(), reply.property("colour")), (expected, Some("red")), "{reply:?}");
            assert!(reply.body().starts_with(body.to_uppercase().as_bytes()));
        }
    };
    let (printed, ()) = tokio::join!(java, ours);
    assert_eq!(printed.trim(), "ours: from java");
}

/// Leaves expired requests of a client that has gone, ahead of Java's. Returns how many were confirmed.
async fn leave_requests(namesrv: &str) -> usize {
    const TTL: Duration = Duration::from_secs(3);
    let producer = Producer::builder("gone").namesrv(namesrv).timeout(TTL).build().expect("valid settings");
    let ask = || producer.request(Message::new(TOPICS[1], "gone"), SendOptions::default());
    let results = join_all((0..10).map(|_| ask())).await;
    producer.shutdown(BUDGET).await;
    // A request expires by the time at which it was stored.
    sleep(TTL).await;
    results.iter().filter(|result| matches!(result, Err(RequestError::NoReply(_)))).count()
}

/// Replies to one request after the other with default retries, until Java's and `gone` others are done.
async fn reply_to_java(client: &Client, mut gone: usize) {
    let consumer = client.pull_consumer("repliers", TOPICS[1]).start(QueuePosition::Earliest);
    let consumer = consumer.build().expect("the settings are valid");
    let producer = client.producer("repliers").timeout(BUDGET).build().expect("the settings are valid");
    let mut is_answered = false;
    while gone > 0 || !is_answered {
        let request = pull::next(&consumer).await;
        match producer.reply(&request, [b"ours: ", &request.body()[..]].concat()).await {
            Ok(_) => is_answered = true,
            Err(error) => {
                assert!(request.body() == "gone" && error.attempts().len() == 1, "{error}");
                assert!(error.to_string().contains("push reply message fail"), "{error}");
                gone = gone.saturating_sub(1);
            }
        }
        request.ack();
    }
}

/// Replies to `count` requests in `topic`, with one attempt each.
async fn reply_with_ours(client: Client, topic: &'static str, count: usize) {
    let consumer = client.pull_consumer("repliers", topic).start(QueuePosition::Earliest);
    let consumer = consumer.build().expect("the settings are valid");
    let producer =
        client.producer("repliers").timeout(BUDGET).attempts(1).build().expect("the settings are valid");
    for _ in 0..count {
        let request = pull::next(&consumer).await;
        let reply = [b"ours: ", &request.body()[..]].concat();
        producer.reply(&request, reply).await.unwrap_or_else(|error| panic!("{error}"));
        request.ack();
    }
}

/// The topics of the requests that Apache's consumer replies to, and of those that its producer sends.
const TOPICS: [&str; 2] = ["for-java", "from-java"];
