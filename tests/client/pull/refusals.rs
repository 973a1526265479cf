//! Failures that have the same status as a pull of an idle queue.

use std::time::Duration;

use rocketmq_transport::test_support::LogSink;
use tokio::time::timeout;

use crate::support::{
    network::{Network, ONE_BROKER, PULL, Reply},
    records::{Popped, Pulled},
    scripted_pulls::{broker, builder, offsets, pull, receive},
    sweep,
    values::{SECOND, number},
};

/// The response of a broker that cannot read an offset of a queue with 20 messages.
const fn unreadable(next: i64) -> Reply {
    let pulled = Pulled { queue: 0, messages: Popped::singles(0, 0), next, range: (0, 20), suggested: 0 };
    Reply::Pulled(Duration::ZERO, 19, "OFFSET_FOUND_NULL", pulled)
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_the_broker_cannot_read_is_reported() {
    // Tiered storage suggests the same offset, and an index in RocksDB suggests 0.
    for next in sweep::cases([5, 0]) {
        let (log, network) = (LogSink::install(), Network::default());
        network.name_server(ONE_BROKER);
        let broker = broker(&network, "a:1", 5, move |_, _| unreadable(next));
        let consumer = builder(&network.client()).build().unwrap();
        assert!(timeout(30 * SECOND, consumer.receive()).await.is_err());
        assert_eq!(log.with_event("broker_not_delivering").len(), 1);
        let error = consumer.status().errors().next().expect("an error in the status");
        assert!(!error.is_permanent() && error.to_string().contains("OFFSET_FOUND_NULL"), "{error}");
        assert!(offsets(&broker, PULL, "queueOffset").iter().all(|&offset| offset == 5));
    }
}

#[tokio::test(start_paused = true)]
async fn the_messages_of_a_deleted_index_file_count_as_skipped() {
    let (log, network) = (LogSink::install(), Network::default());
    network.name_server(ONE_BROKER);
    broker(&network, "a:1", 5, |request, _| match number(request, "queueOffset") {
        ..10 => unreadable(10),
        _ => pull(request, 0, 20),
    });
    let consumer = builder(&network.client()).build().unwrap();
    assert_eq!(receive(&consumer).await.queue_offset(), 10);
    assert_eq!(consumer.shutdown(SECOND).await.skipped, 5);
    assert_eq!(log.with_event("position_changed").len(), 1);
}
