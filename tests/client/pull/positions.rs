//! Where a pull consumer starts and resumes its queues.

use std::time::Duration;

use rocketmq_client::{InvalidOffset, QueuePosition, ReceiveError};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, timeout};

use crate::support::{
    network::{COMMIT, COMMITTED, Network, ONE_BROKER, PULL, Reply, answer},
    records::{Popped, Pulled},
    scripted_pulls::{THREE_QUEUES, broker, builder, offsets, pull, receive},
    values::{SECOND, queue},
};

#[tokio::test(start_paused = true)]
async fn a_reset_offset_is_followed_and_acks_of_earlier_messages_do_not_move_it_back() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = broker(&network, "a:1", 10, |request, number| match (number, pull(request, 0, 100)) {
        (1, Reply::Pulled(_, _, _, pulled)) => {
            let pulled = Pulled { messages: Popped::singles(0, 0), next: 50, ..pulled };
            Reply::Pulled(SECOND, 21, "OFFSET_RESET", pulled)
        }
        (_, reply) => reply,
    });
    let consumer = builder(&network.client()).max_buffered(1).build().unwrap();
    let old = receive(&consumer).await;
    assert_eq!((old.queue_offset(), receive(&consumer).await.queue_offset()), (10, 50));
    old.ack();
    consumer.commit().await.into_complete().unwrap();
    assert_eq!(offsets(&broker, COMMIT, "commitOffset"), [50]);
}

#[tokio::test(start_paused = true)]
async fn an_offset_that_the_queue_does_not_have_follows_the_rule_and_is_logged_once() {
    for (committed, rule, expected) in
        [(3, InvalidOffset::Earliest, 20), (99, InvalidOffset::Earliest, 20), (3, InvalidOffset::Latest, 30)]
    {
        let log = LogSink::install();
        let network = Network::default();
        network.name_server(ONE_BROKER);
        let broker = broker(&network, "a:1", committed, |request, _| pull(request, 20, 30));
        let consumer = builder(&network.client()).invalid_offset(rule).build().unwrap();
        let first = timeout(SECOND, consumer.receive()).await;
        assert_eq!(first.is_ok(), expected < 30, "{first:?}");
        assert_eq!(offsets(&broker, PULL, "queueOffset")[..2], [committed, expected]);
        assert_eq!(log.with_message("a consumer continues at another offset of a queue").len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_without_the_offset_fails_once_and_continues_after_a_seek() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    broker(&network, "a:1", 3, |request, _| pull(request, 20, 30));
    let consumer = network.client().pull_consumer("audit", "orders").queues([queue(0), queue(1)]);
    let consumer = consumer.invalid_offset(InvalidOffset::Fail).build().unwrap();
    consumer.seek([queue(1)], QueuePosition::Offset(29));
    let mut failures = Vec::new();
    for _ in 0..2 {
        match consumer.receive().await {
            Ok(message) => assert_eq!((message.queue().id(), message.queue_offset()), (1, 29)),
            Err(error) => failures.push(error),
        }
    }
    assert!(
        matches!(&failures[..], [ReceiveError::InvalidOffset { offset: 3, earliest: 20, latest: 30, .. }]),
        "{failures:?}"
    );
    assert_eq!(failures[0].to_string(), "orders@a:0 has no offset 3: it has 20 to 30");
    assert!(timeout(60 * SECOND, consumer.receive()).await.is_err());
    consumer.seek([queue(0)], QueuePosition::Offset(25));
    assert_eq!(receive(&consumer).await.queue_offset(), 25);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_queue_is_not_pulled_before_its_committed_offset_is_known() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", |request, number| match (request.code().0, number) {
        (COMMITTED, 0..20) => answer(1, "went wrong"),
        (COMMITTED, _) => Reply::Offset(Duration::ZERO, 7),
        _ => pull(request, 0, 10),
    });
    let consumer = builder(&network.client()).start(QueuePosition::Earliest).build().unwrap();
    assert_eq!(receive(&consumer).await.queue_offset(), 7);
    assert_eq!(offsets(&broker, PULL, "queueOffset")[0], 7);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_of_new_messages_misses_none_of_a_queue_that_is_added_later() {
    let network = Network::default();
    let (_names, routes) = network.changing_name_server(Reply::Body(Duration::ZERO, ONE_BROKER));
    let broker = network.peer("a:1", |request, _| match request.code().0 {
        PULL => pull(request, 7, 10),
        COMMITTED => answer(22, "not found"),
        EARLIEST => Reply::Offset(Duration::ZERO, 7),
        LATEST => Reply::Offset(Duration::ZERO, 10),
        _ => answer(0, ""),
    });
    let client = network.client();
    let consumer = client.pull_consumer("audit", "orders").start(QueuePosition::Latest).build().unwrap();
    assert!(timeout(SECOND, consumer.receive()).await.is_err());
    routes.set(Reply::Body(Duration::ZERO, THREE_QUEUES));
    let message = receive(&consumer).await;
    assert_eq!((message.queue().id(), message.queue_offset()), (2, 7));
    let ends = broker.seen(LATEST).iter().filter(|it| it.field("topic").unwrap() == "orders").count();
    assert_eq!((ends, broker.count(AT_TIME)), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_seek_of_a_queue_of_another_consumer_commits_nothing() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = broker(&network, "a:1", 0, |request, _| pull(request, 0, 10));
    let consumer = builder(&network.client()).build().unwrap();
    consumer.seek([queue(0), queue(1)], QueuePosition::Offset(5));
    assert_eq!(receive(&consumer).await.queue_offset(), 5);
    consumer.shutdown(SECOND).await;
    assert_eq!(offsets(&broker, COMMIT, "queueId"), [0]);
}

#[tokio::test(start_paused = true)]
async fn messages_that_the_broker_filters_are_skipped_at_once() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = broker(&network, "a:1", 0, |request, number| match (number, pull(request, 0, 900)) {
        (0..8, Reply::Pulled(wait, _, _, pulled)) => {
            let next = pulled.messages.first + 100;
            let pulled = Pulled { messages: Popped::singles(0, 0), next, ..pulled };
            Reply::Pulled(wait, 20, "NO_MATCHED_MESSAGE", pulled)
        }
        (_, reply) => reply,
    });
    let consumer = builder(&network.client()).build().unwrap();
    let began = Instant::now();
    assert_eq!(receive(&consumer).await.queue_offset(), 800);
    assert_eq!(began.elapsed(), Duration::ZERO);
    consumer.commit().await.into_complete().unwrap();
    assert_eq!(offsets(&broker, COMMIT, "commitOffset"), [800]);
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_batch_before_the_position_are_not_received() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    broker(&network, "a:1", 6, |request, number| match (number, pull(request, 0, 10)) {
        (0, Reply::Pulled(wait, code, remark, pulled)) => {
            let pulled = Pulled { messages: Popped::batch(4, 6), next: 10, ..pulled };
            Reply::Pulled(wait, code, remark, pulled)
        }
        (_, reply) => reply,
    });
    let consumer = builder(&network.client()).build().unwrap();
    for offset in 6..10 {
        assert_eq!(receive(&consumer).await.queue_offset(), offset);
    }
    assert!(timeout(60 * SECOND, consumer.receive()).await.is_err());
}

const AT_TIME: i32 = 29;
const LATEST: i32 = 30;
const EARLIEST: i32 = 31;
