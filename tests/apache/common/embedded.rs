//! Apache's Java clients against the embedded broker.

use std::time::Duration;

use rocketmq_client::{EmbeddedBroker, FaultSite};
use rocketmq_tests::apache::run_java;
use rocketmq_transport::{
    Code,
    fault::{Fault, RequestFault},
};

#[tokio::test(flavor = "multi_thread")]
async fn java_clients_of_version_five_work_with_the_embedded_broker() {
    assert_served("5.5.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn java_clients_of_version_four_work_with_the_embedded_broker() {
    assert_served("4.9.7").await;
}

/// Runs the checks of `tests/fixtures/java/Clients.java`, and then reads from the embedded broker what the
/// Java client has sent.
async fn assert_served(version: &'static str) {
    let topics = ["sent", "pulled", "polled", "shared", "ordered"];
    let builder = topics.iter().fold(EmbeddedBroker::builder(), |builder, topic| builder.topic(*topic, 1));
    // As on a busy machine, a heartbeat is still in flight when the push consumer has locked its queue and
    // has to send the next one.
    let builder = builder
        .fault(FaultSite::EveryBroker, delay(HEART_BEAT, 700))
        .fault(FaultSite::EveryBroker, delay(LOCK_BATCH_MQ, 300));
    let broker = builder.start().await.expect("there are free ports");
    let (_, peer) = broker.brokers().next().expect("there is one by default");
    let addresses = [broker.namesrv(), peer].map(|peer| peer.as_str().to_owned());
    let run = move || run_java(version, "Clients", &addresses.each_ref().map(String::as_str));
    tokio::task::spawn_blocking(run)
        .await
        .expect("it does not panic")
        .unwrap_or_else(|error| panic!("{error}"));

    let sent = broker.stored("sent");
    assert_eq!(sent.len(), 3, "one for each way to send");
    assert_eq!((&sent[0].body[..], sent[0].tag.as_deref()), (&b"first"[..], Some("fruit")));
    assert_eq!((&sent[0].keys[..], &*sent[0].properties["colour"]), (&["k1".into(), "k2".into()][..], "red"));
    assert_eq!((sent[1].sys_flag & 1, &*sent[1].producer_group), (1, "senders"), "the second is compressed");
}

fn delay(code: Code, millis: u64) -> Fault {
    Fault::on(code, RequestFault::Delay(Duration::from_millis(millis)))
}

const HEART_BEAT: Code = Code(34);
const LOCK_BATCH_MQ: Code = Code(41);
