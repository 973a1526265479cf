//! Messages that are never processed, with the real broker.

use std::time::Duration;

use rocketmq_client::Message;

use crate::{
    pop::basics::{assert_none_on_its_way, from_start, next, send},
    support::setup::{client, cluster_for_consumers},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_found_in_the_dead_letters_after_its_last_attempt() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("poisoned", 1).expect("a running broker");
    cluster.create_topic("%DLQ%victims", 1).expect("a running broker");
    let client = client(cluster);
    let sent = send(&client, [Message::new("poisoned", "poison").with_keys(["k1"])]).await;
    let consumer = from_start(&client, "victims", "poisoned").max_attempts(2);
    let consumer = consumer.build().expect("the settings are valid");
    for attempt in 1..=2 {
        let delivery = next(&consumer).await;
        assert_eq!((delivery.attempt(), delivery.topic()), (attempt, "poisoned"), "{delivery:?}");
        let returned = delivery.retry_after(Duration::from_millis(1)).await;
        returned.unwrap_or_else(|error| panic!("{error}"));
    }
    let dead = from_start(&client, "undertakers", "%DLQ%victims").build().expect("the settings are valid");
    let letter = next(&dead).await;
    assert_eq!((&letter.body()[..], letter.keys().collect()), (&b"poison"[..], vec!["k1"]));
    assert!(sent.contains(letter.message_id()), "{letter:?}");
    letter.ack().await.unwrap_or_else(|error| panic!("{error}"));
    // A third attempt would be due before the retry of a later message.
    let later = send(&client, [Message::new("poisoned", "later")]).await;
    for attempt in 1..=2 {
        let delivery = next(&consumer).await;
        assert!(later.contains(delivery.message_id()) && delivery.attempt() == attempt, "{delivery:?}");
        let returned = delivery.retry_after(Duration::from_millis(1)).await;
        returned.unwrap_or_else(|error| panic!("{error}"));
    }
    assert_none_on_its_way(&consumer).await;
}
