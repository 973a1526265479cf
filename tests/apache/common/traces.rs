//! The trace topic, with the real broker and Apache's decoder.

use std::{io, num::NonZeroUsize, time::Duration};

use rocketmq_client::{Client, Message, ReceivedMessage, SendOptions, StartPosition};
use rocketmq_tests::apache::{Cluster, run_java};
use rocketmq_transport::test_support::LogSink;
use tokio::time::timeout;

use crate::{
    pop::basics::PATIENCE,
    support::setup::{BUDGET, cluster_for_consumers},
};

/// A record that Apache's decoder has read, in the order of `Traces.java`.
type Record = Vec<String>;

#[tokio::test]
async fn apaches_decoder_reads_our_traces_and_those_of_a_send_equal_javas() {
    let (cluster, log) = (cluster_for_consumers(), LogSink::install());
    cluster.create_topic("traced", 1).expect("a running broker");
    let client = Client::builder().namesrv(&cluster.namesrv().to_string()).trace_topic("RMQ_SYS_TRACE_TOPIC");
    let client = client.build().expect("the settings are valid");
    let producer = client.producer("tracers").timeout(BUDGET).build().expect("the settings are valid");
    let message = || Message::new("traced", "of ours").with_tag("fruit").with_keys(["k1", "k2"]);
    let sent = producer.send(message()).await.unwrap_or_else(|error| panic!("{error}"));
    let transaction = producer.begin_transaction(message(), SendOptions::default()).await;
    let transaction = transaction.unwrap_or_else(|error| panic!("{error}"));
    let half = transaction.receipt().message_id().to_owned();
    transaction.commit().await.unwrap_or_else(|error| panic!("{error}"));

    let consumer = client.pop_consumer("readers", "traced").start(StartPosition::Earliest);
    // The consumer's shutdown waits for its last long poll, so keep that short.
    let consumer = consumer.poll_time(Duration::from_secs(1));
    let consumer = consumer.build().expect("the settings are valid");
    let (processed, mut both) = tokio::sync::mpsc::unbounded_channel();
    let process = |message: ReceivedMessage| {
        processed.send(()).expect("the test runs");
        let is_half = message.message_id() == half;
        async move { if is_half { Err(io::Error::other("refused")) } else { Ok(()) } }
    };
    let end = async {
        for _ in 0..2 {
            timeout(PATIENCE, both.recv()).await.expect("a message in time");
        }
        consumer.shutdown(BUDGET).await
    };
    let (run, _) = tokio::join!(consumer.run(NonZeroUsize::MIN, process), end);
    run.expect("it was closed");
    client.shutdown(BUDGET).await;
    let dropped = log.with_event("traces_dropped");
    assert!(dropped.is_empty(), "{dropped:?}");

    let records = read(cluster, 8);
    let of = |kind: &str, id: &str| {
        let mut found = records.iter().filter(|record| record[0] == kind && record[5] == id);
        found.next().unwrap_or_else(|| panic!("no {kind} of {id} in {records:?}"))
    };
    let ours = of("Pub", sent.message_id());
    assert_eq!(ours[11], sent.offset_message_id());
    let is_of_java =
        |record: &&Record| record[0] == "Pub" && ![sent.message_id(), &half].contains(&&*record[5]);
    let javas = records.iter().find(is_of_java).expect("the record of Apache's producer");
    let without_ids = |record: &Record| [&record[..5], &record[6..11], &record[12..]].concat();
    assert_eq!(without_ids(ours), without_ids(javas));

    assert_eq!(of("Pub", &half)[10], "Trans_Msg_Half");
    assert_eq!(of("EndTransaction", &half)[15], "COMMIT_MESSAGE");
    for (id, success, code) in [(sent.message_id(), "true", "0"), (&half, "false", "4")] {
        assert_eq!(of("SubBefore", id)[3], "readers");
        let after = of("SubAfter", id);
        assert_eq!((&*after[7], &*after[12], &*after[14]), ("k1 k2", success, code));
    }
    assert!(records.iter().all(|record| record[1] == "true"), "each is found by its id: {records:?}");
}

/// Sends a message with Apache's producer, and returns `count` records of the trace topic.
fn read(cluster: &Cluster, count: usize) -> Vec<Record> {
    let printed =
        run_java("5.5.0", "Traces", &[&cluster.namesrv().to_string(), "traced", &count.to_string()]);
    let printed = printed.unwrap_or_else(|error| panic!("{error}"));
    printed.lines().map(|line| line.split('\t').map(str::to_owned).collect()).collect()
}
