//! `rmq produce` keeps the order of its input in one queue.

use rocketmq_client::{EmbeddedBroker, FaultSite};

use crate::process::{rmq, rmq_with_input};

#[tokio::test]
async fn lines_for_one_queue_are_stored_in_order_although_the_broker_is_busy_once() {
    let lines: Vec<_> = (1..=2_000).map(|number| number.to_string()).collect();
    for target in ["--sharding-key k", "--queue broker-0:1"] {
        let broker = EmbeddedBroker::builder().topic("t", 4).start().await.unwrap();
        let busy = "code=310,skip=3,times=1,answer=2:busy".parse().unwrap();
        broker.set_faults(FaultSite::EveryBroker, [busy]).unwrap();
        let line = format!("produce --namesrv {} --topic t --file - {target}", broker.namesrv());
        let ended = rmq_with_input(&line, lines.join("\n").as_bytes()).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let stored = broker.stored("t");
        let misplaced = stored.iter().zip(&lines).filter(|(message, line)| message.body != **line).count();
        assert_eq!((stored.len(), misplaced), (lines.len(), 0), "{target}");
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_run_that_gives_up_the_order_does_not_use_up_its_input_in_a_short_outage() {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 1).start().await.unwrap();
    let unreplicated = "code=310,times=8,answer=11".parse().unwrap();
    broker.set_faults(FaultSite::EveryBroker, [unreplicated]).unwrap();
    let flags = "--count 200 --sharding-key k --concurrency 2 --timeout 1s";
    let ended = rmq(&format!("produce -n {} -t t {flags}", broker.namesrv())).await;
    assert!(broker.stored("t").len() >= 100, "{ended:?}");
}

#[tokio::test]
async fn a_failed_batch_is_reported_and_nothing_follows_it() {
    for target in ["--sharding-key k", "--queue broker-0:1"] {
        let broker = EmbeddedBroker::builder().topic("t", 4).start().await.unwrap();
        let busy = "code=310,skip=1,times=1,answer=2:busy".parse().unwrap();
        broker.set_faults(FaultSite::EveryBroker, [busy]).unwrap();
        // With this size, the messages need several batches.
        let flags = "--count 300 --size 20000 --attempts 1";
        let ended =
            rmq(&format!("produce -n {} -t t {target} {flags} --output json", broker.namesrv())).await;
        assert!(ended.code == Some(1) && ended.err.contains("stopped to keep the order"), "{ended:?}");
        let (lines, summary) = ended.events();
        assert!(lines.iter().map(|line| line["seq"].as_u64().unwrap()).eq(0..lines.len() as u64));
        assert_eq!(summary["not_started"], 300 - lines.len());
        let stored = broker.stored("t");
        let (succeeded, failed) = lines.split_at(stored.len());
        assert!((1..64).contains(&failed.len()), "{}", failed.len());
        assert!(failed.iter().all(|line| line["code_id"] == "RMQ-C08"));
        for (line, message) in succeeded.iter().zip(&stored) {
            assert_eq!(line["msg_id"].as_str(), message.unique_key.as_deref());
            assert_eq!(line["queue_offset"], message.queue_offset);
        }
    }
}

#[tokio::test]
async fn flags_that_give_up_the_order_are_named() {
    for (flags, is_named) in [("--concurrency 8", true), ("--oneway", true), ("--concurrency 1", false)] {
        let ended = rmq(&format!("produce --embedded --count 9 --sharding-key k {flags}")).await;
        assert_eq!((ended.code, ended.err.contains("out of order")), (Some(0), is_named), "{ended:?}");
    }
}

#[tokio::test]
async fn the_queue_selector_applies_to_the_sharding_key() {
    let broker = EmbeddedBroker::builder().topic("t", 7).start().await.unwrap();
    let produce = format!("produce -n {} -t t --queue-selector java-long --sharding-key", broker.namesrv());
    assert_eq!(rmq(&format!("{produce} 12")).await.code, Some(0));
    assert_eq!(broker.stored("t")[0].queue.id(), 5);
    let ended = rmq(&format!("{produce} twelve")).await;
    assert!(ended.code == Some(1) && ended.err.contains("not a 64-bit integer"), "{ended:?}");
}
