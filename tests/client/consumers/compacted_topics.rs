//! Starts at `Earliest` after the broker's main log has expired. A compacted topic still has older messages.

use rocketmq_client::{PullConsumer, QueuePosition, StartPosition};
use rocketmq_transport::{Command, test_support::LogSink};

use crate::support::{
    group_brokers::{MAX_OFFSET, MIN_OFFSET, text},
    network::{COMMIT, COMMITTED, MS, Network, ONE_QUEUE, POP, PULL, Reply, STORED, answer},
    records::{Popped, Pulled},
    scripted_pops::{self as pop, once},
    scripted_pulls::{builder, pull, receive},
    values::{SECOND, number},
};

#[tokio::test(start_paused = true)]
async fn the_oldest_message_comes_first_and_no_loss_is_reported_with_the_rights_of_java() {
    let ordinary: fn(&Command) -> Reply = |request| pull(request, 50, 60);
    for (pulls, first) in [(ordinary, 50), (compacted, 3)] {
        for reported in [Reply::Offset(MS, 50), FORBIDDEN] {
            let log = LogSink::install();
            let consumer = consumer_at(reported, move |request, _| pulls(request));
            assert_eq!(receive(&consumer).await.queue_offset(), first);
            assert_eq!(consumer.shutdown(SECOND).await.skipped, 0, "from {first}");
            assert!(log.with_event("position_changed").is_empty(), "from {first}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn messages_that_compaction_has_replaced_are_no_loss() {
    let consumer = consumer_at(Reply::Offset(MS, 0), |request, _| compacted(request));
    assert_eq!(receive(&consumer).await.queue_offset(), 3);
    assert_eq!(consumer.shutdown(SECOND).await.skipped, 0);
}

#[tokio::test(start_paused = true)]
async fn the_pull_that_finds_the_first_offset_does_not_lose_a_reset() {
    let consumer = consumer_at(Reply::Offset(MS, 50), |request, nth| {
        let reset =
            Pulled { queue: 0, messages: Popped::singles(0, 0), next: 55, range: (50, 60), suggested: 0 };
        if nth == 0 { Reply::Pulled(MS, 21, "OFFSET_RESET", reset) } else { compacted(request) }
    });
    assert_eq!(receive(&consumer).await.queue_offset(), 55);
}

#[tokio::test(start_paused = true)]
async fn pop_refuses_to_start_before_the_main_log_of_a_compacted_topic() {
    let compacted = Reply::Body(MS, r#"{"attributes":{"cleanup.policy":"COMPACTION"}}"#);
    for (committed, settings, is_refused) in [
        (NO_OFFSET, compacted, true),
        (Reply::Offset(MS, 0), compacted, true),
        (Reply::Offset(MS, 49), compacted, true),
        (Reply::Offset(MS, 50), compacted, false),
        (NO_OFFSET, Reply::Body(MS, r#"{"attributes":{}}"#), false),
        (NO_OFFSET, FORBIDDEN, false),
    ] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.peer("a:1", move |request, nth| match request.code().0 {
            COMMITTED => committed,
            MIN_OFFSET => Reply::Offset(MS, 50),
            MAX_OFFSET => Reply::Offset(MS, 60),
            TOPIC_CONFIG => settings,
            _ => pop::confirm(request, nth, once(Popped::singles(50, 1))),
        });
        let consumer = network.client().pop_consumer("billing", "orders").start(StartPosition::Earliest);
        let error = consumer.build().unwrap().receive().await.err();
        assert_eq!(error.is_some(), is_refused, "{error:?}");
        assert!(
            error.is_none_or(|error| error.to_string().contains("before offset 50: use a GroupConsumer"))
        );
        // A POP would store the first offset of the main log for the group.
        assert_eq!(broker.seen(POP).is_empty(), is_refused);
        assert!(broker.seen(COMMIT).is_empty());
    }
}

/// A consumer of a new group, whose user may pull only as that group. The broker has `reported` the first
/// offset.
fn consumer_at(
    reported: Reply,
    pulls: impl Fn(&Command, usize) -> Reply + Send + Sync + 'static,
) -> PullConsumer {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.peer("a:1", move |request, nth| match request.code().0 {
        COMMITTED => NO_OFFSET,
        COMMIT => answer(0, ""),
        MIN_OFFSET => reported,
        PULL if text(request, "consumerGroup") == "audit" => pulls(request, nth),
        PULL | TOPIC_CONFIG => FORBIDDEN,
        _ => STORED,
    });
    builder(&network.client()).start(QueuePosition::Earliest).build().expect("valid settings")
}

/// The reply for a compacted queue with the offsets 3 to 59. It accepts lower offsets too.
fn compacted(request: &Command) -> Reply {
    if number(request, "queueOffset") >= 3 {
        return pull(request, 3, 60);
    }
    let pulled = Pulled { queue: 0, messages: Popped::singles(3, 1), next: 4, range: (3, 60), suggested: 0 };
    Reply::Pulled(MS, 0, "FOUND", pulled)
}

const FORBIDDEN: Reply = answer(16, "User:alice has no permission to access Topic:orders");
const NO_OFFSET: Reply = answer(22, "Not found");

// From Apache's `RequestCode`.
const TOPIC_CONFIG: i32 = 351;
