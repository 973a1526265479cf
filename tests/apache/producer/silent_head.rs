//! A first batch without keys, whose first message goes alone and never gets a response.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use rocketmq_client::{Duplicates, Message, PendingSend};
use rocketmq_tests::apache::Cluster;
use serde_json::Value;

use crate::support::{
    relay::relayed_client,
    setup::{BUDGET, cluster_for_consumers, started},
};

/// Submits 20 messages. Also returns the log of their requests.
async fn submit_behind_silent_head(
    cluster: &Cluster,
    topic: &'static str,
) -> (Vec<PendingSend>, Arc<Mutex<Vec<&'static str>>>) {
    const ONEWAY: i32 = 2;
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let client = relayed_client(cluster, move |mut header: Value| {
        let mut seen = seen.lock().expect("no panic under the lock");
        match header["code"].as_i64() {
            Some(310) if header["extFields"]["m"] == "true" => seen.push("batch"),
            Some(310) if seen.is_empty() => {
                // The broker processes the message, and does not respond.
                header["flag"] = ONEWAY.into();
                seen.push("head");
            }
            Some(310) => seen.push("single"),
            _ => {}
        }
        async { header }
    });
    // Without duplicates, no second request is made for the head.
    let producer = client.producer("apache-suite").timeout(BUDGET).duplicates(Duplicates::Forbid);
    let producer = started(producer.topics([topic])).await;
    let mut pending = Vec::new();
    for _ in 0..20 {
        // With a known route and only one thread, they all join one batch.
        pending.push(producer.submit(Message::new(topic, "apples")).await.expect("an accepted message"));
    }
    (pending, requests)
}

fn unbatched() -> Vec<&'static str> {
    [&["head"][..], &["single"; 19]].concat()
}

#[tokio::test]
async fn the_rest_of_a_first_batch_is_confirmed_while_its_head_has_no_response() {
    let (cluster, topic) = (cluster_for_consumers(), "silent-head");
    cluster.create_topic(topic, 1).unwrap();
    let (mut pending, requests) = submit_behind_silent_head(cluster, topic).await;
    let rest = join_all(pending.split_off(1)).await;
    assert!(rest.iter().all(Result::is_ok), "{rest:?}");
    assert_eq!(*requests.lock().unwrap(), unbatched());
    assert_eq!(cluster.dump(topic).unwrap().len(), 20);
}

#[tokio::test]
async fn a_compacted_topic_gives_no_receipt_while_the_head_has_no_response() {
    let (cluster, topic) = (cluster_for_consumers(), "silent-head-compacted");
    cluster.create_compacted_topic(topic, 1).unwrap();
    let (pending, requests) = submit_behind_silent_head(cluster, topic).await;
    let outcomes = join_all(pending).await;
    assert!(outcomes.iter().all(Result::is_err), "{outcomes:?}");
    assert_eq!(*requests.lock().unwrap(), unbatched());
}
