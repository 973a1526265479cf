//! Version 4 does not move the first offset of a queue whose messages have all expired.

use std::{
    num::NonZeroU16,
    time::{Duration, UNIX_EPOCH},
};

use rocketmq_client::{BrokerSelection, Message, QueuePosition, TimeBoundary, TopicChange};
use rocketmq_tests::{
    any_consumer::AnyConsumer,
    apache::{BrokerSpec, ClusterSpec},
};
use rocketmq_transport::test_support::LogSink;
use tokio::time::timeout;

use super::starts::commit_at;
use crate::{
    pop::basics::send,
    support::{
        consumer_cases::{Case, Kind, cases, for_all, wait_until},
        setup::{BUDGET, client, start},
    },
};

#[tokio::test]
async fn messages_that_have_expired_at_version_four_are_counted_and_do_not_disturb_a_search() {
    // All files of the log but the last one are deleted, from a minute after the start of the broker.
    let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
    let broker = BrokerSpec::new("broker-a").with("mappedFileSizeCommitLog", "1048576");
    let brokers = vec![broker.with("fileReservedTime", "0").with("deleteWhen", hours)];
    let cluster = start(ClusterSpec { version: "4.9.7".to_owned(), brokers, ..ClusterSpec::default() });
    let emptied = cases(&cluster, "emptied", 1, Kind::PULLING);
    let refilled = cases(&cluster, "refilled", 1, Kind::PULLING);
    let filler = &cases(&cluster, "filler", 1, &[Kind::Pull])[0];
    // Occupies position 0 of the log. Once that has expired, the broker returns the start of the oldest
    // remaining file for it.
    filler.send(1).await;
    let all = || emptied.iter().chain(&refilled);
    for case in all() {
        case.send(10).await;
        commit_at(&cluster, 0, case, 4);
    }
    cluster.create_topic("shrunk", 2).unwrap();
    send(&client(&cluster), vec![Message::new("shrunk", "body"); 4]).await;
    let large = Message::new(&*filler.name, Vec::from_iter((0..600_000).map(|_| fastrand::u8(..))));
    send(&client(&cluster), vec![large; 2]).await;
    wait_until("the deletion of the first file", async || earliest(filler).await > 0).await;
    let log = LogSink::install();
    for_all(all(), async |case| {
        let sent = case.send(if case.name.starts_with("refilled") { 2 } else { 0 }).await;
        let found = case.offsets().at_time(UNIX_EPOCH, TimeBoundary::Lower, case.queues().await).await;
        let found = found.into_complete().unwrap()[0].1;
        let inexact = log.with_event("time_search_inexact");

        let consumer = case.started(case.consumer(&case.client())).await;
        case.receive_all(&consumer, &sent).await;
        wait_until("a commit", async || case.committed().await[0] >= Some(10)).await;
        let skipped = match consumer {
            AnyConsumer::Group(consumer) => consumer.shutdown(BUDGET).await.skipped,
            AnyConsumer::Pull(consumer) => consumer.shutdown(BUDGET).await.skipped,
            AnyConsumer::Pop(_) => unreachable!("version 4 has no POP"),
        };
        assert_eq!((skipped, found, inexact.len()), (6, 10, 0), "{}: {inexact:?}", case.name);
    })
    .await;
    // These messages are no loss after a seek to the oldest stored one.
    for case in [&emptied[0], &refilled[0]] {
        let builder = client(&cluster).pull_consumer("latecomer", &*case.name);
        let consumer = builder.build().unwrap();
        consumer.seek(case.queues().await, QueuePosition::Earliest);
        let first = timeout(Duration::from_secs(3), consumer.receive()).await;
        assert_eq!(first.map(|message| message.unwrap().ack()).is_ok(), case.name.starts_with("refilled"));
        assert_eq!(consumer.shutdown(BUDGET).await.skipped, 0, "{}", case.name);
    }
    let moves = log.with_event("position_changed");
    assert!(moves.len() == 4 && moves.iter().all(|it| it.fields["cause"].contains("deleted")), "{moves:?}");
    let page = client(&cluster).admin().read_queue(&emptied[0].queues().await[0], 4).await.unwrap();
    assert_eq!((page.offsets, page.next_offset), (10..10, 10));
    assert_eq!(earliest(&emptied[0]).await, 0, "the first offset that the broker reports");
    let mut change = TopicChange::default();
    change.queues = Some(NonZeroU16::MIN);
    let update =
        client(&cluster).admin().timeout(BUDGET).update_topic("shrunk", change, &BrokerSelection::All).await;
    assert_eq!(update.unwrap().remove(0).result.unwrap().after.read_queues, 1, "the closed queue is empty");
}

async fn earliest(case: &Case) -> i64 {
    case.offsets().earliest(case.queues().await).await.into_complete().expect("a running broker")[0].1
}
