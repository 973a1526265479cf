//! Messages that a member of a group sends back.

use std::time::Duration;

use tokio::time::Instant;

use super::*;
use crate::protocol::consume::send_back::SendBack;

/// Stores a message that has had `retries`, and sends it back.
async fn send_back(
    builder: EmbeddedBrokerBuilder,
    retries: i32,
    delay_level: i32,
    max_retries: Option<i32>,
) -> EmbeddedBroker {
    let (broker, _, mut client) = one_broker(builder).await;
    client.send(&SendRequest { reconsume_times: retries, ..message("t") }, "body").await;
    let header = SendBack {
        group: "g".into(),
        log_offset: 0,
        delay_level,
        max_retries,
        message_id: "0A".into(),
        topic: "t".into(),
        broker: "broker-0".into(),
    };
    assert_eq!(client.call(code::CONSUMER_SEND_MSG_BACK, &header, "").await.code(), Code::SUCCESS);
    broker
}

#[tokio::test]
async fn the_delay_is_that_of_the_requested_level_or_grows_with_the_count() {
    for (retries, level, seconds) in
        [(0, 0, 10), (1, 0, 30), (15, 0, 7_200), (9, 5, 60), (0, i32::MAX, 7_200)]
    {
        let before = Instant::now();
        let broker = send_back(EmbeddedBroker::builder(), retries, level, None).await;
        let due = broker.state.scheduled.next_due().unwrap();
        let delay = Duration::from_secs(seconds);
        assert!((before + delay..=Instant::now() + delay).contains(&due), "{retries} retries, level {level}");
        assert_eq!(broker.stored_count("%RETRY%g"), 0);
    }
}

#[tokio::test]
async fn the_copy_names_its_origin_and_is_a_dead_letter_from_the_maximum_on() {
    for (retries, level, max_retries, topic) in [
        (15, 0, None, "%RETRY%g"),
        (16, 0, None, "%DLQ%g"),
        (16, 0, Some(17), "%RETRY%g"),
        (2, 1, Some(2), "%DLQ%g"),
        (0, SendBack::DEAD_LETTER, Some(2), "%DLQ%g"),
    ] {
        let builder = EmbeddedBroker::builder().delay_levels([Duration::ZERO]);
        let broker = send_back(builder, retries, level, max_retries).await;
        let copy = broker.wait_for_stored(topic, 1, Duration::from_secs(60)).await.unwrap().remove(0);
        assert_eq!((copy.unique_key.as_deref(), &*copy.properties["RETRY_TOPIC"]), (Some("0A"), "t"));
        assert_eq!(copy.properties["ORIGIN_MESSAGE_ID"], broker.stored("t")[0].offset_message_id);
        assert_eq!(broker.state.store.messages(topic)[0].content.reconsume_times, retries + 1);
    }
}

#[tokio::test]
async fn no_levels_and_endless_ones_are_refused() {
    for levels in [vec![], vec![Duration::MAX, Duration::ZERO]] {
        let error = EmbeddedBroker::builder().delay_levels(levels).start().await.unwrap_err();
        assert!(error.to_string().contains("delay_levels"), "{error}");
    }
}
