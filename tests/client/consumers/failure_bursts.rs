//! Thousands of messages fail at once. Their retry requests must neither time out in the queue nor starve the
//! producers on the link.

use std::sync::Arc;

use futures_util::future::join_all;
use rocketmq_client::{Client, HandlerError, Message, MessageConsumer, MessageQueue, ReceivedMessage};
use tokio::time::{Instant, sleep};

use crate::support::{
    group_brokers::{MESSAGE, body_of},
    group_network::{Cluster, Fault, GROUP, member, receive_all, record_of, started},
    link::Link,
    network::{MS, SEND},
    processed::Processed,
    values::{SECOND, count},
    wall_clock::PausedWallClock,
};

const MESSAGES: usize = 3_000;

/// Messages with plain bodies of 4,000 bytes.
fn backlog(queues: u32, messages: usize) -> Cluster {
    let cluster = Cluster::with(queues, messages / queues as usize);
    cluster.brokers().log.iter_mut().for_each(|record| record.body = body_of(4_000));
    cluster
}

fn client_with_upstream(cluster: &Cluster, bytes_per_second: u32) -> Client {
    let host = cluster.host();
    let link = Link::new(host.clone(), 2 * MS);
    link.set_upstream(bytes_per_second);
    host.client().connector(Arc::new(link)).build().expect("valid settings")
}

/// Fails the first attempt of each message, in batches of 500, while a producer of the same client sends.
async fn assert_each_is_retried_once(cluster: &Cluster, client: &Client, consumer: impl MessageConsumer) {
    let processed = Processed::default();
    let (shared, model) = (processed.clone(), cluster.clone());
    drop(consumer.spawn_batches(count(4), count(500), SECOND, move |batch: Vec<ReceivedMessage>| {
        let retries = batch.iter().filter(|it| it.attempt() > 1);
        shared.add(retries.map(|it| model.brokers().log[record_of(it)].message));
        let firsts = batch.iter().enumerate().filter(|(_, it)| it.attempt() == 1);
        let failure = || HandlerError::retry_after(SECOND, "no stock");
        let result = HandlerError::for_messages(firsts.map(|(index, _)| (index, failure())));
        async {
            // All four batches are full by then.
            sleep(2 * SECOND).await;
            result
        }
    }));
    cluster.fill(&MessageQueue::new("invoices", "a", 0), 0);
    let producer = client.producer("shop").build().expect("valid settings");
    let mut failed_sends = 0;
    for _ in 0..120 {
        let message =
            Message::new("invoices", "total").with_property(MESSAGE, "0").expect("a valid property");
        failed_sends += usize::from(producer.send(message).await.is_err());
        sleep(500 * MS).await;
    }
    assert_eq!((processed.len(), processed.duplicates(), failed_sends), (MESSAGES, 0, 0));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn thousands_of_copies_on_a_slow_link_cause_no_duplicate_and_no_failed_send() {
    let _wall_clock = PausedWallClock::enter();
    let cluster = backlog(4, MESSAGES);
    let client = client_with_upstream(&cluster, 1_000_000);
    assert_each_is_retried_once(&cluster, &client, member(&client).build().unwrap()).await;
}

/// POP retry requests have no body, so it takes a slower link to congest them.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn thousands_of_pop_retries_on_a_slow_link_cause_no_duplicate_and_no_failed_send() {
    let cluster = backlog(4, MESSAGES);
    let client = client_with_upstream(&cluster, 100_000);
    let consumer = client.pop_consumer(GROUP, "orders").max_buffered(2_000).build().unwrap();
    assert_each_is_retried_once(&cluster, &client, consumer).await;
}

#[tokio::test(start_paused = true)]
async fn copies_that_wait_for_a_silent_broker_go_to_the_next_one_together() {
    let cluster = backlog(1, 300);
    cluster.fill(&MessageQueue::new("orders", "b", 0), 0);
    let host = cluster.host();
    host.path().faulty_broker = Some("a");
    host.fail(SEND, Fault::Lose);
    let consumer = started(host.member()).await;
    let (deliveries, began) = (receive_all(&consumer).await, Instant::now());
    let retried = join_all(deliveries.into_iter().map(|delivery| delivery.retry())).await;
    assert_eq!(retried.iter().flatten().count(), 300);
    assert_eq!(began.elapsed(), 5 * SECOND);
}
