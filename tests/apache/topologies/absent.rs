//! Sharding keys while one of two brokers is absent from the route.

use std::time::Duration;

use futures_util::future::join_all;
use rocketmq_client::{Message, Producer, SendError, SendOptions};
use rocketmq_tests::apache::Member;
use rocketmq_transport::{Certainty, RequestDeadline};
use tokio::time::Instant;

use crate::support::setup::{BUDGET, RESTART, pair, producer, started};

/// The broker and the id of the queue that has stored a message of each of 16 keys.
async fn queues(
    producer: &Producer,
    topic: &str,
    timeout: Duration,
) -> Vec<Result<(String, u32), SendError>> {
    let send = async |key: u8| {
        let message = Message::new(topic, "body").with_sharding_key(format!("customer-{key}"));
        let mut options = SendOptions::default();
        options.deadline = Some(RequestDeadline::after(timeout));
        let receipt = producer.send_with(message.expect("a valid key"), options).await?;
        Ok((receipt.broker().to_owned(), receipt.queue().id()))
    };
    join_all((0..16).map(send)).await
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
    let stored = |sends: Vec<Result<_, SendError>>| Vec::from_iter(sends.into_iter().map(Result::unwrap));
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
    let timeout = Duration::from_secs(5);
    let during = tokio::join!(queues(&old, plain, timeout), queues(&new, configured, timeout));

    cluster.restart(Member::Broker(1)).expect("the broker starts");
    let after = tokio::join!(queues(&old, plain, RESTART), queues(&new, configured, RESTART));
    cluster.wait_for_index().expect("running brokers");
    for sends in <[_; 2]>::from(during) {
        for (sent, queue) in sends.into_iter().zip(&before) {
            match sent {
                Ok(used) => assert_eq!(&used, queue),
                Err(error) => {
                    assert_eq!((&*queue.0, error.certainty()), ("broker-b", Certainty::NotSent));
                    assert!(error.to_string().contains("broker broker-b is absent"), "{error}");
                }
            }
        }
    }
    assert_eq!([stored(after.0), stored(after.1)], [before.clone(), before]);
}
