//! Offsets and resets at old brokers.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rocketmq_client::{BrokerSelection, Client, DeadLetterFilter, QueuePosition, ResetPoint, TimeBoundary};
use rocketmq_transport::{Command, HeaderEncoding, test_support::LogSink};
use tokio::time::{Instant, timeout};

use crate::support::{
    network::{COMMIT, COMMITTED, Network, ONE_QUEUE, PULL, Reply, Scripted, answer},
    records::record,
    scripted_pulls::{builder, offsets, pull, receive},
    sweep,
    values::{V4_9_0, number, queue},
};

const SEARCH: i32 = 29;
const RESET: i32 = 222;

fn body(text: &'static str) -> Reply {
    Reply::Body(Duration::ZERO, text)
}

/// When the message at `offset` was stored, in milliseconds. The offsets 2 to 200 are a batch.
const fn stored_ms(offset: i64) -> i64 {
    match offset {
        0 => 100,
        1 => 110,
        2..=200 => 120,
        201 => 121,
        _ => 140,
    }
}

fn at(ms: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms.cast_unsigned())
}

/// The search of an old broker: the middle one of the messages of this time, or else the nearer neighbour.
fn nearest(ms: i64) -> i64 {
    let before = (0..203).rfind(|offset| stored_ms(*offset) < ms).unwrap_or(-1);
    let after = (0..203).find(|offset| stored_ms(*offset) > ms).unwrap_or(203);
    match (before, after) {
        _ if after - before > 1 => before.midpoint(after),
        (-1, _) => after,
        _ if after == 203 || ms - stored_ms(before) <= stored_ms(after) - ms => before,
        _ => after,
    }
}

fn timed_pull(request: &Command) -> Reply {
    let offset = number(request, "queueOffset");
    match pull(request, 0, 203) {
        Reply::Pulled(_, 0, _, pulled)
            if request.field("consumerGroup").as_deref() == Some("TOOLS_CONSUMER") =>
        {
            let mut record = record(offset, 0, b"x", "");
            record[56..64].copy_from_slice(&stored_ms(offset).to_be_bytes());
            Reply::PulledRecords(pulled, record.leak())
        }
        other => other,
    }
}

/// A broker of `version` with the group `billing`, which has no members, and one queue with the offsets
/// `0..203`. `script` can override any response.
fn old_broker(
    version: i16,
    script: impl Fn(&Command) -> Option<Reply> + Send + Sync + 'static,
) -> (Network, Scripted) {
    let network = Network::default();
    network.peer("ns:1", |request, _| match request.code().0 {
        106 => body(r#"{"brokerAddrTable":{"a":{"cluster":"c","brokerName":"a","brokerAddrs":{0:"a:1"}}}}"#),
        _ => body(ONE_QUEUE),
    });
    let broker = network.peer("a:1", move |request, _| {
        script(request).unwrap_or_else(|| match request.code().0 {
            201 => body(r#"{"subscriptionGroupTable":{"billing":{"groupName":"billing"}}}"#),
            202 => body(
                r#"{"offsetTable":{{"brokerName":"a","queueId":0,"topic":"orders"}:{"minOffset":0,"maxOffset":203,"lastUpdateTimestamp":140}}}"#,
            ),
            RESET if request.language().as_deref() == Some("RUST") => answer(1, "java.lang.NullPointerException"),
            203 | RESET => answer(206, "not online"),
            SEARCH => Reply::Offset(Duration::ZERO, nearest(number(request, "timestamp"))),
            PULL => timed_pull(request),
            COMMITTED => Reply::Offset(Duration::ZERO, 7),
            _ => answer(0, ""),
        })
    });
    broker.set_version(version);
    (network, broker)
}

#[tokio::test(start_paused = true)]
async fn a_reset_names_a_language_that_old_brokers_know() {
    for encoding in [HeaderEncoding::Json, HeaderEncoding::Binary] {
        let (network, broker) = old_broker(V4_9_0, |_| None);
        let client = Client::builder().namesrv("ns:1").connector(Arc::new(network)).header_encoding(encoding);
        let admin = client.build().unwrap().admin();
        let reset = admin.reset_offsets("billing", "orders", ResetPoint::Latest, &BrokerSelection::All).await;
        assert_eq!(reset.unwrap().remove(0).result.unwrap()[0].to, 203);
        assert_eq!(broker.seen(RESET)[0].language().as_deref(), Some("OTHER"));
        assert_eq!(offsets(&broker, COMMIT, "commitOffset"), [203]);
    }
}

#[tokio::test(start_paused = true)]
async fn each_time_has_its_exact_offsets_at_a_broker_that_names_the_nearest_message() {
    let (network, broker) = old_broker(V4_9_0, |_| None);
    let client = network.client();
    for ms in 95..145 {
        let first = (0..203).find(|offset| stored_ms(*offset) >= ms).unwrap_or(203);
        let last = (0..203).rfind(|offset| stored_ms(*offset) <= ms).unwrap_or(0);
        for (boundary, expected) in [(TimeBoundary::Lower, first), (TimeBoundary::Upper, last)] {
            let pulls = broker.count(PULL);
            let found = client.offsets().at_time(at(ms), boundary, [queue(0)]).await.into_complete().unwrap();
            assert_eq!(found[0].1, expected, "{boundary:?} {ms}");
            assert!(broker.count(PULL) - pulls <= if ms == 120 { 16 } else { 4 }, "{boundary:?} {ms}");
        }
    }
}

/// With RocksDB storage, 5.2.0 names the nearest message, and 5.3.1 names offset 0 after the newest one.
#[tokio::test(start_paused = true)]
async fn a_search_and_a_reset_by_time_are_exact_at_the_first_versions_with_rocksdb() {
    const V5_2_0: i16 = 453;
    const V5_3_1: i16 = 475;
    let first = |ms| (0..203).find(|offset| stored_ms(*offset) >= ms);
    for version in [V5_2_0, V5_3_1] {
        let (network, broker) = old_broker(version, move |request| {
            let named = |ms| if version == V5_2_0 { nearest(ms) } else { first(ms).unwrap_or(0) };
            match request.code().0 {
                SEARCH => Some(Reply::Offset(Duration::ZERO, named(number(request, "timestamp")))),
                // These versions apply a reset themselves. Without an offset, they use their own search.
                RESET => {
                    let offset = request.field("offset").and_then(|it| it.parse().ok()).filter(|it| *it >= 0);
                    let offset: i64 = offset.unwrap_or_else(|| named(number(request, "timestamp")));
                    let queue = r#"{"brokerName":"a","queueId":0,"topic":"orders"}"#;
                    Some(body(format!(r#"{{"offsetTable":{{{queue}:{offset}}}}}"#).leak()))
                }
                _ => None,
            }
        });
        let (client, admin) = (network.client(), network.client().admin());
        for ms in [111, 120, 141] {
            let expected = first(ms).unwrap_or(203);
            let found = client.offsets().at_time(at(ms), TimeBoundary::Lower, [queue(0)]).await;
            assert_eq!(found.into_complete().unwrap()[0].1, expected, "{version} at {ms}");
            let reset =
                admin.reset_offsets("billing", "orders", ResetPoint::Time(at(ms)), &BrokerSelection::All);
            assert_eq!(reset.await.unwrap().remove(0).result.unwrap()[0].to, expected, "{version} at {ms}");
        }
        assert_eq!(offsets(&broker, RESET, "offset"), [2, 2, 203]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reset_by_time_neither_repeats_a_message_nor_skips_half_a_batch() {
    let (network, broker) = old_broker(V4_9_0, |_| None);
    let admin = network.client().admin();
    for ms in [111, 120, 141] {
        let reset = admin.reset_offsets("billing", "orders", ResetPoint::Time(at(ms)), &BrokerSelection::All);
        reset.await.unwrap().remove(0).result.unwrap();
    }
    assert_eq!(offsets(&broker, COMMIT, "commitOffset"), [2, 2, 203]);
    // The broker would pass its own result on to a member that has just joined.
    assert_eq!(offsets(&broker, RESET, "timestamp"), [110, 119, 140]);
}

#[tokio::test(start_paused = true)]
async fn a_search_that_may_not_read_warns_and_skips_nothing() {
    let refuse =
        |request: &Command| (request.code().0 == PULL).then_some(answer(1, "AclException: no permission"));
    let ((network, _), log) = (old_broker(V4_9_0, refuse), LogSink::install());
    let client = network.client();
    for (ms, expected) in [(111, 1), (120, 2)] {
        let found = client.offsets().at_time(at(ms), TimeBoundary::Lower, [queue(0)]).await;
        assert_eq!(found.into_complete().unwrap()[0].1, expected);
    }
    assert_eq!(log.lines().iter().filter(|line| line.message.contains("may be inexact")).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn offset_0_of_version_4_counts_only_if_it_is_stored() {
    const NOW: i64 = 1_800_000_000_000;
    // The time of the first message, the lag in time, and the offsets of the queue.
    for (first_ms, lag_ms, (min, max), expected) in [
        (NOW - 50, 50, (0, 9), Some(0)),
        (NOW - 50, NOW + 1, (0, 9), None),
        (NOW - 50, NOW + 1, (4, 9), Some(0)),
        (-1, 0, (0, 0), Some(0)),
        (-1, NOW + 1, (0, 0), None),
        (-1, NOW + 1, (0, 9), Some(0)),
    ] {
        let queue_name = r#"{"brokerName":"a","queueId":0,"topic":"orders"}"#;
        let spans = &*format!(
            r#"{{"consumeTimeSpanSet":[{{"messageQueue":{queue_name},"minTimeStamp":{first_ms},"delayTime":{lag_ms}}}]}}"#
        )
        .leak();
        let (network, _) = old_broker(V4_9_0, move |request| match request.code().0 {
            COMMITTED => Some(Reply::Offset(Duration::ZERO, 0)),
            30 => Some(Reply::Offset(Duration::ZERO, max)),
            31 => Some(Reply::Offset(Duration::ZERO, min)),
            _ => Some(body(spans)),
        });
        let committed = network.client().offsets().committed("billing", [queue(0)]).await;
        assert_eq!(committed.into_complete().unwrap()[0].1, expected, "{spans} {min} {max}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_may_not_apply_is_warned_of() {
    for reply in [answer(3, "request type 303 not supported"), answer(1, "AclException"), Reply::Silence] {
        let (network, _) = old_broker(V4_9_0, move |request| match request.code().0 {
            COMMITTED => Some(Reply::Offset(Duration::ZERO, 0)),
            303 => Some(reply),
            _ => None,
        });
        let log = LogSink::install();
        let consumer = builder(&network.client()).start(QueuePosition::Latest).build().unwrap();
        assert_eq!(receive(&consumer).await.queue_offset(), 0);
        assert_eq!(log.lines().iter().filter(|line| line.message.contains("whatever its start")).count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_guessed_zero_does_not_send_a_read_only_consumer_back() {
    const NO_OFFSET: &str = r#"{"consumeTimeSpanSet":[{"messageQueue":{"brokerName":"a","queueId":0,"topic":"orders"},
        "minTimeStamp":1799999999950,"delayTime":1800000000001}]}"#;
    for later in sweep::cases([Reply::Body(Duration::from_millis(800), NO_OFFSET), Reply::Silence]) {
        let began = Instant::now();
        let (network, _) = old_broker(V4_9_0, move |request| match request.code().0 {
            COMMITTED | 31 => Some(Reply::Offset(Duration::ZERO, 0)),
            30 => Some(Reply::Offset(Duration::ZERO, 203)),
            303 => Some(if began.elapsed().as_secs() < 1 { body(NO_OFFSET) } else { later }),
            _ => None,
        });
        let consumer = builder(&network.client()).start(QueuePosition::Latest).read_only().build().unwrap();
        timeout(Duration::from_secs(60), consumer.receive()).await.expect_err("no old message");
    }
}

#[tokio::test(start_paused = true)]
async fn operators_learn_what_version_4_7_does_to_offsets_and_dead_letters() {
    let forbidden = answer(16, "the topic[%DLQ%billing] pulling message is forbidden");
    let (network, _) = old_broker(355, move |request| (request.code().0 == PULL).then_some(forbidden));
    let (admin, log) = (network.client().admin(), LogSink::install());
    admin.delete_group("billing", &BrokerSelection::All).await.unwrap().remove(0).result.unwrap();
    assert!(log.with_event("group_offsets_not_deleted")[0].fields["reason"].contains("4.9.0"));
    let letters = admin.dead_letters("billing", &DeadLetterFilter::default()).await.unwrap().remove(0).result;
    let text = letters.unwrap_err().to_string();
    assert!(text.contains("4.9.2") && text.contains("updateTopicPerm"), "{text}");
}
