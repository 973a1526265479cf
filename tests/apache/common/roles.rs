//! A producer and a consumer that share a client, with the real broker.

use std::{iter::repeat_with, time::Duration};

use rocketmq_client::Message;
use tokio::time::{sleep, timeout};

use crate::{
    pop::basics::{PATIENCE, from_start, next, send},
    support::setup::{client, cluster_for_consumers},
};

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_after_small_ones_arrive_in_their_first_attempt() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("jumping", QUEUES).expect("a running broker");
    let client = client(cluster);
    send(&client, (0..SMALL).map(|number| Message::new("jumping", number.to_string()))).await;
    let consumer = from_start(&client, "jumping", "jumping").poll_time(Duration::from_secs(1));
    let consumer = consumer.invisible_time(10 * PATIENCE).build().expect("the settings are valid");
    for _ in 0..SMALL {
        next(&consumer).await.ack().await.unwrap_or_else(|error| panic!("{error}"));
    }

    // Each queue gets its message while no POP is held, so that one response has all of them.
    consumer.pause_all();
    let polls_ended = async {
        while client.usage().peers.iter().any(|peer| !peer.long_poll.is_idle()) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, polls_ended).await.expect("the last POP ends");
    let mut random = fastrand::Rng::with_seed(1);
    let incompressible = Vec::from_iter(repeat_with(|| random.u8(..)).take(LARGE_BYTES));
    send(&client, (0..QUEUES).map(|_| Message::new("jumping", incompressible.clone()))).await;
    consumer.resume_all();

    for _ in 0..QUEUES {
        let delivery = next(&consumer).await;
        assert_eq!((delivery.body().len(), delivery.attempt()), (LARGE_BYTES, 1));
        delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
    }
}

const QUEUES: u32 = 8;
/// Enough for the requests to grow to their full size.
const SMALL: usize = 200;
const LARGE_BYTES: usize = 3 << 20;
