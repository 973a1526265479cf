//! The warning about messages in a retry topic that only another kind of consumer reads.

use rocketmq_client::{Client, MessageQueue};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::test_support::LogSink;
use tokio::time::timeout;

use crate::support::{
    group_brokers::MAX_OFFSET,
    group_network::{Cluster, Fault, GROUP, Host, member},
    values::MINUTE,
};

type Build = fn(&Client) -> AnyConsumer;

const MEMBER: Build = |client| AnyConsumer::Group(member(client).build().expect("valid settings"));
const PULL: Build =
    |client| AnyConsumer::Pull(client.pull_consumer(GROUP, "orders").build().expect("valid settings"));
const POP: Build =
    |client| AnyConsumer::Pop(client.pop_consumer(GROUP, "orders").build().expect("valid settings"));
const ORDERED_POP: Build = |client| {
    AnyConsumer::Pop(client.pop_consumer(GROUP, "orders").ordered().build().expect("valid settings"))
};

/// A host of a cluster whose `topic` has had ten messages, of which two have expired.
fn host_with(topic: &str, committed: Option<usize>) -> Host {
    let cluster = Cluster::with(1, 0);
    let retries = MessageQueue::new(topic, "a", 0);
    cluster.fill(&retries, 10);
    cluster.brokers().queue(&retries).first = 2;
    cluster.brokers().queue(&retries).committed = committed;
    cluster.host()
}

/// The number of messages in each warning. The consumer is paused, so its own retries stay unread too.
async fn warnings(host: &Host, build: Build) -> Vec<String> {
    let log = LogSink::install();
    let consumer = build(&host.client().build().expect("valid settings"));
    consumer.set_all_paused(true);
    timeout(3 * MINUTE, consumer.receive_and_ack()).await.expect_err("no message");
    consumer.shutdown(MINUTE).await;
    let lines = log.lines().into_iter().filter(|line| line.message.contains("another kind of consumer"));
    lines.map(|line| line.fields["messages"].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_consumer_warns_once_of_the_retries_that_it_does_not_read() {
    for (topic, expected) in [
        ("%RETRY%billing", [0, 1, 1, 1]),
        ("%RETRY%billing_orders", [1, 1, 0, 1]),
        ("%RETRY%billing+orders", [1, 1, 0, 1]),
    ] {
        for (build, lines) in [MEMBER, PULL, POP, ORDERED_POP].into_iter().zip(expected) {
            assert_eq!(warnings(&host_with(topic, Some(7)), build).await, vec!["3"; lines], "{topic}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_retries_that_are_known_to_be_unread_count() {
    let topic = "%RETRY%billing_orders";
    assert_eq!(warnings(&host_with(topic, None), MEMBER).await, ["8"]);
    assert_eq!(warnings(&host_with(topic, Some(10)), MEMBER).await, [""; 0]);
    let restricted = host_with(topic, Some(7));
    restricted.fail(MAX_OFFSET, Fault::Refuse(16, "User:alice has no permission"));
    assert_eq!(warnings(&restricted, MEMBER).await, [""; 0]);
}
