//! Messages in a retry topic that only another kind of consumer reads.

use rocketmq_client::{Client, MessageFilter, MessageQueue};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::test_support::LogSink;
use tokio::time::{sleep, timeout};

use crate::support::{
    group_brokers::MAX_OFFSET,
    group_network::{Cluster, Fault, GROUP, member},
    network::{self, COMMITTED, SEND},
    sweep,
    values::{MINUTE, SECOND},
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

const OF_MEMBERS: &str = "%RETRY%billing";
const OF_POP: &str = "%RETRY%billing_orders";

/// A cluster whose `topic` has had ten retries, of which two have expired.
fn cluster_with(topic: &str, committed: Option<usize>) -> Cluster {
    let cluster = Cluster::with(1, 0);
    let retries = MessageQueue::new(topic, "a", 0);
    cluster.fill(&retries, 10);
    for record in &mut cluster.brokers().log {
        if topic == OF_MEMBERS {
            record.origin = "orders".into();
        } else {
            record.properties = "1ST_POP_TIME\u{1}1\u{2}".into();
        }
    }
    cluster.brokers().queue(&retries).first = 2;
    cluster.brokers().queue(&retries).committed = committed;
    cluster
}

/// Runs two paused consumers, so that their own retries stay unread too. Returns the number of copies, and
/// the number of messages in each warning.
async fn outcome(cluster: &Cluster, build: Build, fault: Option<(i32, Fault)>) -> (usize, Vec<String>) {
    let log = LogSink::install();
    let stored = cluster.brokers().log.len();
    let run = async || {
        let host = cluster.host();
        fault.into_iter().for_each(|(code, fault)| host.fail(code, fault));
        let consumer = build(&host.client().build().expect("valid settings"));
        consumer.set_all_paused(true);
        timeout(3 * MINUTE, consumer.receive_and_ack()).await.expect_err("no message");
        consumer
    };
    for consumer in <[_; 2]>::from(tokio::join!(run(), run())) {
        consumer.shutdown(MINUTE).await;
    }
    let warnings = log.with_event("retries_stranded").into_iter().map(|line| line.fields["messages"].clone());
    (cluster.brokers().log.len() - stored, warnings.collect())
}

fn moved(copies: usize) -> (usize, Vec<String>) {
    (copies, Vec::new())
}

fn warned(consumers: usize, messages: &str) -> (usize, Vec<String>) {
    (0, vec![messages.into(); consumers])
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn one_consumer_moves_the_retries_and_those_without_a_retry_topic_warn_once() {
    for (topic, by_member, by_pop) in [(OF_MEMBERS, 0, 3), (OF_POP, 3, 0), ("%RETRY%billing+orders", 3, 0)] {
        for (build, expected) in [
            (MEMBER, moved(by_member)),
            (POP, moved(by_pop)),
            (PULL, warned(2, "3")),
            (ORDERED_POP, warned(2, "3")),
        ] {
            assert_eq!(outcome(&cluster_with(topic, Some(7)), build, None).await, expected, "{topic}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_consumer_warns_only_if_it_may_not_move_the_retries() {
    let refused = |code| Some((code, Fault::Refuse(16, "User:alice has no permission")));
    assert_eq!(outcome(&cluster_with(OF_POP, Some(10)), MEMBER, None).await, moved(0));
    assert_eq!(outcome(&cluster_with(OF_POP, Some(7)), MEMBER, refused(MAX_OFFSET)).await, moved(3));
    assert_eq!(outcome(&cluster_with(OF_POP, Some(7)), MEMBER, refused(SEND)).await, warned(1, "3"));
    assert_eq!(outcome(&cluster_with(OF_POP, None), MEMBER, None).await, warned(2, "8"));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn nothing_is_moved_from_a_retry_topic_that_two_pop_groups_have_used() {
    // These brokers report a queue's offset for every group, so also for `a` on `b_orders`.
    let cluster = cluster_with("%RETRY%a_b_orders", Some(7));
    let build: Build = |client| {
        AnyConsumer::Group(client.group_consumer("a_b").subscribe("orders", "*".into()).build().unwrap())
    };
    assert_eq!(outcome(&cluster, build, None).await, warned(2, "3"));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn pop_moves_no_retry_of_a_topic_that_it_does_not_receive() {
    let cluster = cluster_with(OF_MEMBERS, Some(7));
    cluster.brokers().log[7].origin = "refunds".into();
    assert_eq!(outcome(&cluster, POP, None).await, warned(1, "3"));
}

#[tokio::test(start_paused = true)]
async fn pop_moves_no_retry_that_its_filter_may_reject() {
    let builds: [Build; 2] = [
        |client| {
            AnyConsumer::Pop(client.pop_consumer(GROUP, "orders").filter("paid".into()).build().unwrap())
        },
        |client| {
            let filter = MessageFilter::Sql("size > 2".into());
            AnyConsumer::Pop(client.pop_consumer(GROUP, "orders").filter(filter).build().unwrap())
        },
    ];
    for build in sweep::cases(builds) {
        assert_eq!(outcome(&cluster_with(OF_MEMBERS, Some(7)), build, None).await, warned(1, "3"));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pop_consumer_that_the_broker_refuses_moves_nothing() {
    let cluster = cluster_with(OF_MEMBERS, Some(7));
    let host = cluster.host();
    host.fail(network::POP, Fault::Refuse(1, "pop message is forbidden because timerWheelEnable is false"));
    let consumer = POP(&host.client().build().unwrap());
    consumer.receive_and_ack().await.unwrap_err();
    sleep(3 * MINUTE).await;
    assert_eq!(cluster.brokers().log.len(), 10);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn nothing_is_moved_while_the_other_kind_runs() {
    let cluster = cluster_with(OF_MEMBERS, Some(7));
    cluster.brokers().other_members.push("10.0.0.9@java".into());
    assert_eq!(outcome(&cluster, POP, None).await, moved(0));

    // An unregistered POP consumer shows only in the offset.
    let cluster = cluster_with(OF_POP, Some(2));
    let retries = MessageQueue::new(OF_POP, "a", 0);
    let read = async {
        for offset in 3..=10 {
            sleep(8 * SECOND).await;
            cluster.brokers().queue(&retries).committed = Some(offset);
        }
    };
    assert_eq!(tokio::join!(outcome(&cluster, MEMBER, None), read).0, moved(0));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_retry_that_arrives_after_hours_is_moved_too() {
    let cluster = cluster_with(OF_POP, Some(10));
    let consumer = MEMBER(&cluster.host().client().build().unwrap());
    timeout(140 * MINUTE, consumer.receive_and_ack()).await.expect_err("no message");
    cluster.brokers().queue(&MessageQueue::new(OF_POP, "a", 0)).committed = Some(9);
    assert_eq!(timeout(31 * MINUTE, consumer.receive_and_ack()).await.unwrap().unwrap().topic(), "orders");
}

#[tokio::test(start_paused = true)]
async fn retries_that_wait_through_a_long_deployment_are_moved_soon_after_it() {
    let cluster = cluster_with(OF_MEMBERS, Some(7));
    cluster.brokers().other_members.push("10.0.0.9@java".into());
    let consumer = POP(&cluster.host().client().build().unwrap());
    timeout(4 * MINUTE, consumer.receive_and_ack()).await.expect_err("no message");
    assert_eq!(cluster.brokers().log.len(), 10);
    cluster.brokers().other_members.clear();
    // The consumer registers again only two minutes after it has last seen such a member.
    drop(timeout(3 * MINUTE, consumer.receive_and_ack()).await);
    sleep(SECOND).await;
    assert_eq!(cluster.brokers().queue(&MessageQueue::new(OF_MEMBERS, "a", 0)).committed, Some(10));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn checks_become_rare_if_no_retries_wait_or_the_consumer_may_not_move_them() {
    for (committed, build) in [(Some(10), MEMBER), (None, MEMBER), (Some(7), PULL)] {
        let cluster = cluster_with(OF_POP, committed);
        let host = cluster.host();
        let consumer = build(&host.client().build().unwrap());
        timeout(4 * MINUTE, consumer.receive_and_ack()).await.expect_err("no message");
        let reads =
            host.seen(COMMITTED).into_iter().filter(|it| it.field("topic").as_deref() == Some(OF_POP));
        let reads = reads.count();
        assert!((3..=9).contains(&reads), "{committed:?}: {reads}");
    }
}
