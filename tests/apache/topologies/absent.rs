//! Sharding keys while one of two brokers is absent from the route, or frozen.

#[cfg(feature = "slow")]
mod new_processes;
#[cfg(feature = "slow")]
mod replica;

use std::time::Duration;

use futures_util::future::join_all;
use rocketmq_client::{Message, MessageQueue, Producer, SendError, SendOptions, WhenUnreachable};
use rocketmq_tests::apache::{Cluster, Member};
use rocketmq_transport::{Certainty, RequestDeadline};
use tokio::time::{Instant, sleep};

use crate::support::setup::{BUDGET, RESTART, UPDATE_BROKER_CONFIG, pair, producer, started};

/// The broker and the id of the queue that has stored a message of each of 16 keys.
async fn queues(
    producer: &Producer,
    topic: &str,
    timeout: Duration,
) -> Vec<Result<(String, u32), SendError>> {
    let mut options = SendOptions::default();
    options.deadline = Some(RequestDeadline::after(timeout));
    queues_with(producer, topic, &options).await
}

async fn queues_with(
    producer: &Producer,
    topic: &str,
    options: &SendOptions,
) -> Vec<Result<(String, u32), SendError>> {
    let send = async |key: u8| {
        let message = Message::new(topic, "body").with_sharding_key(format!("customer-{key}"));
        let receipt = producer.send_with(message.expect("a valid key"), options.clone()).await?;
        Ok((receipt.broker().to_owned(), receipt.queue().id()))
    };
    join_all((0..16).map(send)).await
}

fn stored(sends: Vec<Result<(String, u32), SendError>>) -> Vec<(String, u32)> {
    sends.into_iter().map(|sent| sent.unwrap_or_else(|error| panic!("{error}"))).collect()
}

/// Asserts that each key is in the same queue as `before`, or waits for broker-b.
fn assert_held(sends: Vec<Result<(String, u32), SendError>>, before: &[(String, u32)]) {
    for (sent, queue) in sends.into_iter().zip(before) {
        match sent {
            Ok(used) => assert_eq!(&used, queue),
            Err(error) => {
                assert_eq!((&*queue.0, error.certainty()), ("broker-b", Certainty::NotSent));
                assert!(error.to_string().contains("broker broker-b is absent"), "{error}");
            }
        }
    }
}

/// Sends the 16 keys while the name servers do not list the running master of broker-b, whose index is 1.
async fn queues_while_unlisted(
    cluster: &Cluster,
    producer: &Producer,
    topic: &str,
) -> Vec<Result<(String, u32), SendError>> {
    let send_to = async |broker, id| {
        let options = SendOptions::default().with_queue(MessageQueue::new(topic, broker, id));
        producer.send_with(Message::new(topic, "body"), options).await
    };
    let began = Instant::now();
    // The broker registers again every 30 s.
    while send_to("broker-b", 0).await.is_ok() {
        assert!(began.elapsed() < RESTART, "the broker is still in the route");
        cluster.unregister(1, "broker-b").expect("running name servers");
        sleep(Duration::from_millis(200)).await;
        // A queue that the route lacks makes the client look the route up.
        drop(send_to("broker-a", 99).await);
    }
    // A send that waited would see the broker's next registration.
    let mut options = SendOptions::default();
    options.when_unreachable = Some(WhenUnreachable::Fail);
    let sends = queues_with(producer, topic, &options).await;
    // A change of its permission makes the broker register all topics.
    cluster.request(1, UPDATE_BROKER_CONFIG, &[], "brokerPermission=6").expect("a running broker");
    cluster.wait_for_route(topic, |_| true).expect("running brokers");
    sends
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_continue_at_a_running_broker_that_the_name_servers_do_not_list() {
    let cluster = pair().lock().await;
    let topic = "unlisted-keys";
    cluster.create_topic(topic, 4).expect("running brokers");
    let producer = started(producer(cluster.namesrv())).await;
    let before = stored(queues(&producer, topic, BUDGET).await);
    assert_eq!(stored(queues_while_unlisted(&cluster, &producer, topic).await), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_keep_their_queues_across_a_restart_and_an_order_configuration_covers_new_producers() {
    let mut cluster = pair().lock().await;
    let [plain, configured] = ["held-keys", "configured-keys"];
    for topic in [plain, configured] {
        cluster.create_topic(topic, 4).expect("running brokers");
    }
    cluster.configure_order(configured, "broker-a:4;broker-b:4").expect("running name servers");
    let old = started(producer(cluster.namesrv())).await;
    let before = stored(queues(&old, plain, BUDGET).await);
    assert_eq!(stored(queues(&old, configured, BUDGET).await), before);

    cluster.kill(Member::Broker(1)).expect("a running process");
    // Without the configuration, a producer that starts now puts all keys on the remaining broker.
    let began = Instant::now();
    loop {
        let new = started(producer(cluster.namesrv())).await;
        if queues(&new, plain, Duration::from_secs(2)).await.iter().all(Result::is_ok) {
            break;
        }
        assert!(began.elapsed() < RESTART, "the broker is still in the route");
    }
    // These sends fail to connect, and so make the producer look up the route.
    queues(&old, plain, Duration::from_secs(2)).await;
    let new = started(producer(cluster.namesrv())).await;
    let during = tokio::join!(queues(&old, plain, OUTAGE_TIMEOUT), queues(&new, configured, OUTAGE_TIMEOUT));
    let later = queues(&old, plain, OUTAGE_TIMEOUT).await;

    cluster.restart(Member::Broker(1)).expect("the broker starts");
    let after = tokio::join!(queues(&old, plain, RESTART), queues(&new, configured, RESTART));
    cluster.wait_for_index().expect("running brokers");
    assert_eq!(failures(&later).0, 1, "one send waits in a long outage");
    assert_held(during.0, &before);
    assert_held(during.1, &before);
    assert_eq!([stored(after.0), stored(after.1)], [before.clone(), before]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_send_waits_for_a_broker_that_has_been_frozen_for_longer_than_ten_seconds() {
    let mut cluster = pair().lock().await;
    let topic = "frozen-keys";
    cluster.create_topic(topic, 4).expect("running brokers");
    let producer = started(producer(cluster.namesrv())).await;
    let before = stored(queues(&producer, topic, BUDGET).await);

    cluster.freeze(Member::Broker(1)).expect("a running process");
    // The silence begins after the deadline is set, so a timeout of 10 s would end just too early.
    let first = queues(&producer, topic, 3 * OUTAGE_TIMEOUT).await;
    let second = queues(&producer, topic, OUTAGE_TIMEOUT).await;
    cluster.thaw(Member::Broker(1)).expect("a frozen process");

    let at_b = before.iter().filter(|(broker, _)| broker == "broker-b").count();
    assert_eq!([failures(&first), failures(&second)], [(at_b, 0), (1, at_b - 1)]);
    assert_eq!(stored(queues(&producer, topic, RESTART).await), before);
}

/// The number of `sends` that have failed after a wait for their broker, and of those that failed early.
fn failures(sends: &[Result<(String, u32), SendError>]) -> (usize, usize) {
    let errors = sends.iter().filter_map(|sent| sent.as_ref().err());
    let (waited, early): (Vec<_>, Vec<_>) =
        errors.partition(|error| error.elapsed() > OUTAGE_TIMEOUT * 9 / 10);
    assert!(early.iter().all(|error| error.certainty() == Certainty::NotSent), "{early:?}");
    (waited.len(), early.len())
}

const OUTAGE_TIMEOUT: Duration = Duration::from_secs(5);
