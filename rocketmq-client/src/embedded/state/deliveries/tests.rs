//! Deliveries expire at their times.

use std::sync::Arc;

use super::*;
use crate::embedded::state::store::{MessageContent, MessagePosition, RetainedMessage};

const SECOND: Duration = Duration::from_secs(1);

fn queue(group: &str) -> GroupQueue {
    GroupQueue { broker: 0, group: group.into(), topic: "t".into(), queue_id: 0 }
}

/// Delivers the message at the offset at which the group continues.
fn deliver(deliveries: &Deliveries, group: &str, invisible_ms: i64) -> (i64, Delivery) {
    let delivery = deliveries.begin(invisible_ms);
    let read = |next_offset: Option<i64>| {
        let queue_offset = next_offset.unwrap_or(0);
        let position = MessagePosition { broker: 0, queue_id: 0, queue_offset, log_offset: 0 };
        let content = MessageContent {
            producer_group: String::new(),
            body: "b".into(),
            properties: String::new(),
            flag: 0,
            sys_flag: 0,
            reconsume_times: 0,
            born_timestamp_ms: 0,
            born_host: ([127, 0, 0, 1], 1).into(),
            store_timestamp_ms: 0,
        };
        let messages = vec![RetainedMessage { position, content: Arc::new(content) }];
        Scan { messages, next_offset: queue_offset + 1, end_offset: 9 }
    };
    let scan = deliveries.deliver(queue(group), delivery, read).unwrap();
    (scan.messages[0].position.queue_offset, delivery)
}

/// The offset of each message that has expired by now.
fn expired(deliveries: &Deliveries) -> Vec<i64> {
    std::iter::from_fn(|| deliveries.take_expired(Instant::now())).map(|(_, offset, _)| offset).collect()
}

#[tokio::test(start_paused = true)]
async fn a_delivery_expires_at_its_time_or_later_if_it_was_extended_and_never_once_acked() {
    let deliveries = Deliveries::default();
    let [kept, extended, acked] = [0, 1, 2].map(|offset| {
        let (delivered, delivery) = deliver(&deliveries, "g", 1_000);
        assert_eq!(delivered, offset);
        delivery.pop_time
    });
    assert!(kept < extended && extended < acked, "each delivery has its own time");
    deliveries.replace(&queue("g"), 1, extended, deliveries.begin(3_000));
    assert!(!deliveries.ack(&queue("g"), 1, extended), "the old handle is not valid");
    assert!(!deliveries.ack(&queue("h"), 2, acked), "another group");
    assert!(deliveries.ack(&queue("g"), 2, acked));
    assert_eq!(deliveries.acked_offset(&queue("g")), Some(0));
    tokio::time::advance(SECOND - Duration::from_millis(1)).await;
    assert!(expired(&deliveries).is_empty());
    tokio::time::advance(Duration::from_millis(1)).await;
    assert_eq!(expired(&deliveries), [0]);
    assert_eq!(deliveries.acked_offset(&queue("g")), Some(1));
    assert_eq!(deliveries.next_expiry(), Some(Instant::now() + 2 * SECOND));
    tokio::time::advance(2 * SECOND).await;
    assert_eq!(expired(&deliveries), [1]);
    assert_eq!((deliveries.acked_offset(&queue("g")), deliveries.next_expiry()), (Some(3), None));
}

#[tokio::test(start_paused = true)]
async fn an_earlier_expiry_ends_the_wait_for_the_next_one() {
    let deliveries = Deliveries::default();
    let wait = || tokio::time::timeout(SECOND, deliveries.expiry_changed());
    deliver(&deliveries, "g", 5_000);
    wait().await.unwrap();
    deliver(&deliveries, "g", 6_000);
    wait().await.unwrap_err();
    deliver(&deliveries, "h", 1);
    wait().await.unwrap();
}
