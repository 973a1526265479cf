//! A pull consumer while operators and failures change its queues and offsets.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{CorruptMessageKind, MessageFilter, PullConsumer, QueuePosition, ReceiveError};
use rocketmq_transport::{Command, test_support::LogSink};
use tokio::time::{sleep, timeout};

use crate::support::{
    group_brokers::BROKER_CONFIG,
    network::{COMMIT, COMMITTED, Network, ONE_BROKER, PULL, Reply, Scripted, TWO_BROKERS, answer, lock},
    records::{Popped, Pulled, record},
    scripted_pulls::{THREE_QUEUES, broker, builder, pull, receive},
    sweep,
    values::{SECOND, number, queue},
};

/// A scripted broker's state. All its queues contain the same messages.
#[derive(Default)]
struct Store {
    first: i64,
    /// The store time of the message at each offset.
    times: Vec<i64>,
    committed: BTreeMap<i64, i64>,
}

/// Times before and after the start of the consumer.
const OLD: i64 = 1_000;
const NEW: i64 = 9_000_000_000_000;

/// The response to this request says that the broker booted just before it stored offset 18.
const RUNTIME_INFO: i32 = 28;
const TOPIC_STATS: i32 = 202;

impl Store {
    fn with(messages: i64, committed: &[(i64, i64)]) -> Arc<Mutex<Self>> {
        let committed = committed.iter().copied().collect();
        Arc::new(Mutex::new(Self { first: 0, times: (OLD..OLD + messages).collect(), committed }))
    }

    fn reply(&mut self, request: &Command) -> Reply {
        if request.code().0 == RUNTIME_INFO {
            return Reply::Body(Duration::ZERO, r#"{"table":{"bootTimestamp":"1018"}}"#);
        }
        if [TOPIC_STATS, BROKER_CONFIG].contains(&request.code().0) {
            return answer(3, "the proxy does not pass this request on");
        }
        let (id, end) = (number(request, "queueId"), self.times.len() as i64);
        let offset = |offset| Reply::Offset(Duration::ZERO, offset);
        match request.code().0 {
            PULL => match pull(request, self.first, end) {
                Reply::Pulled(_, 0, _, pulled) => {
                    let mut body = Vec::from(pulled.body());
                    let length = body.len() / pulled.messages.records as usize;
                    for (record, time) in
                        body.chunks_mut(length).zip(&self.times[pulled.messages.first as usize..])
                    {
                        record[56..64].copy_from_slice(&time.to_be_bytes());
                    }
                    Reply::PulledRecords(pulled, body.leak())
                }
                other => other,
            },
            COMMITTED => self.committed.get(&id).copied().map_or(answer(22, "not found"), offset),
            COMMIT => {
                self.committed.insert(id, number(request, "commitOffset"));
                Reply::Bare
            }
            29 => offset(self.times.partition_point(|time| *time < number(request, "timestamp")) as i64),
            30 => offset(end),
            31 => offset(self.first),
            other => panic!("request {other}"),
        }
    }
}

fn serve(network: &Network, address: &str, store: &Arc<Mutex<Store>>) -> Scripted {
    let store = Arc::clone(store);
    network.peer(address, move |request, _| lock(&store).reply(request))
}

fn network(route: &'static str) -> Network {
    let network = Network::default();
    network.name_server(route);
    network
}

fn of_all_queues(network: &Network) -> PullConsumer {
    network.client().pull_consumer("audit", "orders").build().expect("valid settings")
}

fn at_latest(network: &Network) -> PullConsumer {
    network
        .client()
        .pull_consumer("audit", "orders")
        .start(QueuePosition::Latest)
        .build()
        .expect("valid settings")
}

/// Receives and acks until no message arrives for a minute. Returns the offsets.
async fn drain(consumer: &PullConsumer) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let Ok(message) = timeout(60 * SECOND, consumer.receive()).await {
        let message = message.expect("a message");
        offsets.push(message.queue_offset());
        message.ack();
    }
    offsets
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_was_added_while_the_group_was_stopped_begins_at_its_first_message() {
    for (committed, expected) in sweep::cases([(&[(0, 5), (1, 5)][..], 5), (&[(0, 0), (1, 0)], 15), (&[], 0)])
    {
        let network = network(THREE_QUEUES);
        serve(&network, "a:1", &Store::with(5, committed));
        assert_eq!(drain(&at_latest(&network)).await.len(), expected, "{committed:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_was_added_is_not_skipped_because_the_one_with_the_offsets_is_down() {
    let network = network(TWO_BROKERS);
    serve(&network, "b:1", &Store::with(3, &[]));
    assert_eq!(drain(&at_latest(&network)).await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_end_of_a_queue_is_that_at_the_start_or_seek_although_its_broker_responds_later() {
    for seeks in [false, true] {
        let (network, store) = (network(ONE_BROKER), Store::with(5, &[]));
        let consumer = builder(&network.client()).start(QueuePosition::Latest).build().unwrap();
        if seeks {
            consumer.seek([queue(0)], QueuePosition::Latest);
        }
        assert!(drain(&consumer).await.is_empty());
        lock(&store).times.extend([NEW; 3]);
        serve(&network, "a:1", &store);
        assert_eq!(drain(&consumer).await, [5, 6, 7], "seeks: {seeks}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_start_of_a_new_group_is_committed_before_the_first_interval() {
    let (network, store) = (network(ONE_BROKER), Store::with(5, &[]));
    serve(&network, "a:1", &store);
    let consumer = at_latest(&network);
    timeout(SECOND, consumer.receive()).await.expect_err("no new message");
    assert_eq!(lock(&store).committed, [(0, 5), (1, 5)].into());
}

#[tokio::test(start_paused = true)]
async fn offsets_that_the_broker_has_lost_are_committed_again_at_the_interval_and_at_the_end() {
    let (network, store) = (network(ONE_BROKER), Store::with(5, &[(0, 0)]));
    serve(&network, "a:1", &store);
    let consumer = builder(&network.client()).build().unwrap();
    drain(&consumer).await;
    lock(&store).committed.clear();
    sleep(6 * SECOND).await;
    assert_eq!(lock(&store).committed.remove(&0), Some(5));
    assert_eq!(consumer.shutdown(SECOND).await.committed, 1);
    assert_eq!(lock(&store).committed.remove(&0), Some(5));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_removed_broker_fails_only_commits_that_have_something_to_store_there() {
    for is_drained in [true, false] {
        let network = Network::default();
        let (_, routes) = network.changing_name_server(Reply::Body(Duration::ZERO, TWO_BROKERS));
        serve(&network, "a:1", &Store::with(0, &[(0, 0), (1, 0)]));
        let removed = serve(&network, "b:1", &Store::with(2, &[(0, 0)]));
        let consumer = of_all_queues(&network);
        receive(&consumer).await.ack();
        let mut last = Some(receive(&consumer).await);
        last.take_if(|_| is_drained).into_iter().for_each(|message| message.ack());
        consumer.commit().await.into_complete().unwrap();
        routes.set(Reply::Body(Duration::ZERO, ONE_BROKER));
        removed.freeze();
        sleep(300 * SECOND).await;
        last.into_iter().for_each(|message| message.ack());
        assert_eq!(consumer.commit().await.into_complete().is_ok(), is_drained);
        assert_eq!(consumer.shutdown(30 * SECOND).await.uncommitted, usize::from(!is_drained));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_counts_exactly_the_offsets_of_a_silent_broker_as_uncommitted() {
    let network = network(TWO_BROKERS);
    let [_, silent] = ["a:1", "b:1"].map(|address| serve(&network, address, &Store::with(5, &[(0, 0)])));
    let consumer = of_all_queues(&network);
    drain(&consumer).await;
    silent.freeze();
    let report = consumer.shutdown(SECOND).await;
    assert_eq!((report.committed, report.uncommitted), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_committed_offset_just_past_the_end_replays_what_came_since_the_boot_and_one_far_past_it_everything()
 {
    for (committed, expected) in sweep::cases([(21, 18..22), (1_000, 0..22)]) {
        let (network, store) = (network(ONE_BROKER), Store::with(20, &[(0, committed)]));
        serve(&network, "a:1", &store);
        let consumer = builder(&network.client()).build().unwrap();
        let mut received = drain(&consumer).await;
        lock(&store).times.extend([NEW; 2]);
        received.extend(drain(&consumer).await);
        assert_eq!(received, Vec::from_iter(expected));
        assert_eq!(consumer.shutdown(SECOND).await.truncated, 1);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn messages_that_replace_lost_ones_are_received_and_older_ones_are_not_replayed() {
    // A failover that loses nothing, three that lose the last messages, and a recreated topic.
    for (kept, added) in [(20, 3), (15, 2), (15, 5), (15, 9), (0, 30)] {
        let (network, store) = (network(ONE_BROKER), Store::with(20, &[(0, 0)]));
        let broker = serve(&network, "a:1", &store);
        let consumer = builder(&network.client()).build().unwrap();
        assert_eq!(drain(&consumer).await.len(), 20);
        // A long poll is pending when the broker fails.
        sleep(SECOND).await;
        lock(&store).times.splice(kept as usize.., NEW..NEW + added);
        broker.cut();
        assert_eq!(drain(&consumer).await, Vec::from_iter(kept..kept + added), "{kept} and {added}");
        assert_eq!(lock(&store).committed[&0], kept + added);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn buffered_and_unacked_messages_outlast_the_loss_of_the_end_of_their_queue() {
    let (network, store) = (network(ONE_BROKER), Store::with(6, &[(0, 2)]));
    let broker = serve(&network, "a:1", &store);
    let consumer = builder(&network.client()).build().unwrap();
    let _unacked = receive(&consumer).await;
    lock(&store).times.truncate(4);
    broker.cut();
    sleep(60 * SECOND).await;
    assert_eq!(drain(&consumer).await, [3, 4, 5, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn buffered_messages_outlast_the_deletion_of_the_next_ones() {
    let network = network(ONE_BROKER);
    broker(
        &network,
        "a:1",
        0,
        |request, number| if number == 0 { pull(request, 0, 4) } else { pull(request, 8, 10) },
    );
    let consumer = builder(&network.client()).build().unwrap();
    receive(&consumer).await.ack();
    sleep(SECOND).await;
    assert_eq!(drain(&consumer).await, [1, 2, 3, 8, 9]);
    assert_eq!(consumer.shutdown(SECOND).await.skipped, 4);
}

#[tokio::test(start_paused = true)]
async fn a_reset_that_is_told_to_an_abandoned_pull_is_followed() {
    for pauses in sweep::cases([true, false]) {
        let network = network(ONE_BROKER);
        broker(&network, "a:1", 10, |request, number| match (number, pull(request, 0, 10)) {
            (0, Reply::Pulled(_, _, _, pulled)) => Reply::Pulled(
                2 * SECOND,
                21,
                "OFFSET_RESET",
                Pulled { messages: Popped::singles(0, 0), next: 7, ..pulled },
            ),
            (_, reply) => reply,
        });
        let consumer = builder(&network.client()).build().unwrap();
        timeout(SECOND, consumer.receive()).await.expect_err("no message");
        if pauses {
            consumer.pause([queue(0)]);
        } else {
            consumer.seek([queue(0)], QueuePosition::Offset(10));
        }
        sleep(5 * SECOND).await;
        consumer.resume([queue(0)]);
        assert_eq!(drain(&consumer).await, [7, 8, 9], "pauses: {pauses}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_consumer_starts_at_a_replica_which_may_not_have_copied_the_offset_yet() {
    const REPLICA: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"1":"a:2"}}],
        "queueDatas":[{"brokerName":"a","perm":6,"readQueueNums":1,"writeQueueNums":1}]}"#;
    const ACTING_MASTER: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"a:2"},"enableActingMaster":true}],
        "queueDatas":[{"brokerName":"a","perm":4,"readQueueNums":1,"writeQueueNums":1}]}"#;
    for route in [REPLICA, ACTING_MASTER] {
        let network = network(route);
        let replica = Store::with(10, &[(0, 4)]);
        serve(&network, "a:2", &replica);
        assert_eq!(drain(&of_all_queues(&network)).await, Vec::from_iter(4..10));
        assert_eq!(lock(&replica).committed[&0], 10);

        // Without a committed offset, the consumer first waits for the master.
        for build in [of_all_queues, at_latest] {
            let network = self::network(route);
            serve(&network, "a:2", &Store::with(10, &[]));
            let consumer = build(&network);
            timeout(290 * SECOND, consumer.receive()).await.unwrap_err();
            assert_eq!(drain(&consumer).await, Vec::from_iter(0..10));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_pulled_with_a_filter_that_the_broker_cannot_read() {
    let network = network(ONE_BROKER);
    let broker = network.peer("a:1", |request, _| match request.code().0 {
        46 => answer(23, "Invalid MessageSelector."),
        PULL => pull(request, 0, 10),
        _ => Reply::Offset(Duration::ZERO, 0),
    });
    let consumer = builder(&network.client()).filter(MessageFilter::Sql("colour == 'red'".into()));
    let error = consumer.build().unwrap().receive().await.unwrap_err();
    assert!(matches!(error, ReceiveError::Refused(_)), "{error}");
    assert_eq!(broker.count(PULL), 0);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn messages_that_are_dropped_without_an_ack_get_a_warning_a_minute() {
    let (log, network) = (LogSink::install(), network(ONE_BROKER));
    broker(&network, "a:1", 0, |request, _| pull(request, 0, 10));
    let consumer = builder(&network.client()).build().unwrap();
    let warnings = || log.with_event("offset_blocked_by_dropped_message");
    let slow = receive(&consumer).await;
    sleep(100 * SECOND).await;
    assert!(warnings().is_empty());
    for _ in 0..5 {
        drop(receive(&consumer).await);
    }
    slow.ack();
    sleep(90 * SECOND).await;
    assert_eq!(warnings().len(), 2);
    let oldest = consumer.oldest_unacked().unwrap();
    assert_eq!((oldest.queue, oldest.offset, oldest.age), (queue(0), 1, 90 * SECOND));
    consumer.seek([queue(0)], QueuePosition::Offset(1));
    drain(&consumer).await;
    assert_eq!(warnings().len(), 2);
    assert_eq!(consumer.oldest_unacked(), None);
}

#[tokio::test(start_paused = true)]
async fn no_offset_passes_an_unreadable_message() {
    let mut records = [(0, 0), (1, 1), (2, 0), (3, 0)]
        .map(|(offset, compressed)| record(offset, compressed, b"plain", "city\u{1}K_ln\u{2}"));
    // Corrupt one record's magic number, and give another a Latin-1 property.
    records[2][4] = 0;
    *records[3].iter_mut().rfind(|byte| **byte == b'_').unwrap() = 0xF6;
    let (network, body) = (network(ONE_BROKER), &*records.concat().leak());
    let broker = broker(&network, "a:1", 0, move |request, _| match pull(request, 0, 4) {
        Reply::Pulled(_, 0, _, pulled) => Reply::PulledRecords(pulled, body),
        other => other,
    });
    let committed = || broker.seen(COMMIT).last().map(|commit| number(commit, "commitOffset"));
    let (report, reported) = std::sync::mpsc::channel();
    let consumer = builder(&network.client()).on_unreadable(move |error| report.send(error.kind()).unwrap());
    let consumer = consumer.build().unwrap();
    receive(&consumer).await.ack();
    sleep(10 * SECOND).await;
    assert_eq!(committed(), Some(1));
    let next = receive(&consumer).await;
    assert_eq!(next.queue_offset(), 3);
    next.ack();
    timeout(SECOND * 3 / 2, consumer.receive()).await.expect_err("no message");
    let mut kinds = Vec::from_iter(reported.try_iter());
    kinds.sort_by_key(|kind| *kind == CorruptMessageKind::Field);
    assert_eq!(kinds, [[CorruptMessageKind::Compression; 2], [CorruptMessageKind::Field; 2]].concat());
    assert_eq!((consumer.shutdown(SECOND).await.unreadable, committed()), (4, Some(1)));
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_acks_nothing_does_not_set_other_members_back() {
    let (network, store) = (network(ONE_BROKER), Store::with(9, &[(0, 2)]));
    serve(&network, "a:1", &store);
    let consumer = builder(&network.client()).build().unwrap();
    let _unacked = receive(&consumer).await;
    lock(&store).committed.insert(0, 9);
    sleep(60 * SECOND).await;
    consumer.shutdown(SECOND).await;
    assert_eq!(lock(&store).committed[&0], 9);
}
