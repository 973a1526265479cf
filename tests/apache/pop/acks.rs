//! Acks that share a request, at the real broker.

use std::time::Duration;

use rocketmq_client::Message;
use tokio::task::JoinSet;

use crate::{
    pop::basics::{assert_none_on_its_way, from_start, next, send},
    support::setup::{client, cluster_for_consumers},
};

/// Half of the messages are acked in their second attempt, and so in the retry topic of the group.
#[tokio::test(flavor = "multi_thread")]
async fn messages_whose_acks_share_a_request_are_not_delivered_again() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("acked-together", 2).expect("a running broker");
    let client = client(cluster);
    send(&client, (0..MESSAGES).map(|number| Message::new("acked-together", number.to_string()))).await;
    let consumer = from_start(&client, "hurried", "acked-together").invisible_time(INVISIBLE_TIME);
    let consumer = consumer.build().expect("the settings are valid");
    let (mut settled, mut acked) = (JoinSet::new(), 0);
    while acked < MESSAGES {
        let delivery = next(&consumer).await;
        let is_returned = delivery.attempt() == 1 && delivery.queue_offset() % 2 == 0;
        acked += usize::from(!is_returned);
        settled.spawn(async move {
            if is_returned {
                delivery.retry_after(Duration::from_millis(1)).await
            } else {
                delivery.ack().await
            }
        });
    }
    for result in settled.join_all().await {
        result.unwrap_or_else(|error| panic!("{error}"));
    }
    // Once a later message is redelivered, the invisible time of all the others has expired.
    let unacked = send(&client, [Message::new("acked-together", "unacked")]).await;
    for attempt in 1..=2 {
        let delivery = next(&consumer).await;
        assert!(unacked.contains(delivery.message_id()) && delivery.attempt() == attempt, "{delivery:?}");
    }
    assert_none_on_its_way(&consumer).await;
}

const MESSAGES: usize = 100;
/// Longer than an ack takes on a busy machine.
const INVISIBLE_TIME: Duration = Duration::from_secs(10);
