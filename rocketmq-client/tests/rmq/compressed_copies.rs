//! A copy keeps the compression of its original, and a restore compresses as Java's producers do.

use rocketmq_client::{CompressionFormat, EmbeddedBroker, Message};
use serde_json::json;

use crate::{
    orders::{client, set_fault, struck},
    process::{PATIENCE, rmq, rmq_with_input},
};

async fn one_queue() -> EmbeddedBroker {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.expect("a free port");
    set_fault(&broker, "code=310,delay=1");
    broker
}

/// Small and large bodies in turn, and then 80 small ones.
fn bodies() -> Vec<String> {
    let is_large = |number: usize| number < 20 && number % 2 == 1;
    (0..100).map(|number| format!("{number} ").repeat(if is_large(number) { 2_048 } else { 9 })).collect()
}

async fn assert_readable(broker: &EmbeddedBroker) {
    let read = rmq(&format!("message read -n {} -t t --output json", broker.namesrv())).await;
    let body = |line: &str| line.parse::<serde_json::Value>().expect("JSON")["body"].clone();
    assert_eq!(Vec::from_iter(read.out.lines().map(body)), bodies());
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_has_the_stored_bytes_and_mixed_sizes_share_requests() {
    for format in [CompressionFormat::Zlib, CompressionFormat::Lz4, CompressionFormat::Zstd] {
        let (source, target) = (one_queue().await, one_queue().await);
        let producer =
            client(&source).producer("shop").timeout(PATIENCE).compression(format).build().unwrap();
        for body in bodies() {
            producer.send(Message::new("t", body)).await.unwrap();
        }
        let line = format!("copy -n {} -t t -g mover --to-namesrv {}", source.namesrv(), target.namesrv());
        let ended = rmq(&line).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        for (number, (original, copy)) in source.stored("t").iter().zip(target.stored("t")).enumerate() {
            // The small ones between the large ones have taken their format.
            let is_same = (&copy.body, copy.sys_flag) == (&original.body, original.sys_flag);
            assert!(is_same || (original.sys_flag == 0 && number < 20), "{format:?}: {number}");
        }
        assert!(struck(&target) <= 8, "{format:?}: {}", struck(&target));
        assert_readable(&target).await;
    }
}

#[tokio::test]
async fn a_restore_compresses_from_four_kibibytes_and_other_lines_stay_as_they_are() {
    for (id, option) in [(Some("1"), ""), (Some("1"), "--concurrency 2"), (None, "")] {
        let target = one_queue().await;
        let line = |body| match id {
            Some(id) => format!("{}\n", json!({ "msg_id": id, "broker": "a", "queue_id": 0, "body": body })),
            None => format!("{}\n", json!({ "body": body })),
        };
        let input = String::from_iter(bodies().into_iter().map(line));
        let command = format!("produce -n {} -t t --input json --file - {option}", target.namesrv());
        let ended = rmq_with_input(&command, input.as_bytes()).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let large = target.stored("t").iter().filter(|it| it.body.len() >= 4_096).count();
        assert_eq!(large, if id.is_some() { 0 } else { 10 }, "{option}");
        if option.is_empty() {
            assert!(struck(&target) <= 8, "{}", struck(&target));
            assert_readable(&target).await;
        }
    }
}
