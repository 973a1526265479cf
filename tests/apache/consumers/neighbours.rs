//! A bad message or a stuck key among healthy ones, with the real broker.

use std::{
    future::ready,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{
    Client, HandlerError, Message, MessageConsumer, MessageFilter, QueuePosition, ReceivedMessage,
};
use rocketmq_tests::apache::Cluster;
use tokio::{sync::watch, time::timeout};

use crate::{
    pop::basics::{PATIENCE, from_start, wait_until_passed},
    support::setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four},
};

/// Creates `topic` with one queue, and stores `count` messages. The key of each is the last digit of its
/// offset.
async fn filled(cluster: &Cluster, topic: &str, count: i64) -> Client {
    cluster.create_topic(topic, 1).expect("a running broker");
    let client = client(cluster);
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
    for offset in 0..count {
        let message = Message::new(topic, "two apples").with_sharding_key((offset % 10).to_string());
        producer.send(message.expect("a valid key")).await.expect("a running broker");
    }
    client
}

/// Waits until the offsets in `processed` are as `expected`.
async fn until(processed: &watch::Sender<Vec<i64>>, expected: impl Fn(&[i64]) -> bool) -> Vec<i64> {
    let is_reached = timeout(PATIENCE, processed.subscribe().wait_for(|all| expected(all))).await.is_ok();
    assert!(is_reached, "{:?}", *processed.borrow());
    processed.borrow().clone()
}

/// Returns the offsets that `consumer` processes if each batch with offset 13 fails.
async fn around_a_bad_message(consumer: &impl MessageConsumer) -> Vec<i64> {
    let (processed, size) = (watch::Sender::new(Vec::new()), NonZeroUsize::new(20).expect("not zero"));
    let shared = processed.clone();
    let _run = consumer.spawn_batches(NonZeroUsize::MIN, size, SECOND, move |batch| {
        let offsets = Vec::from_iter(batch.iter().map(ReceivedMessage::queue_offset));
        if offsets.contains(&13) {
            return ready(Err(HandlerError::dead_letter("invalid")));
        }
        shared.send_modify(|all| all.extend(offsets));
        ready(Ok(()))
    });
    until(&processed, |all| all.len() >= 39).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_bad_message_of_an_ordered_batch_becomes_a_dead_letter() {
    let client = filled(cluster_for_consumers(), "narrowed", 40).await;
    let good = Vec::from_iter((0..40).filter(|offset| *offset != 13));
    let member = client.group_consumer("narrowed-member").subscribe("narrowed", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).ordered().build().unwrap();
    assert_eq!(around_a_bad_message(&member).await, good);
    assert_eq!(member.shutdown(PATIENCE).await.dead_letters, 1);
    let pop = from_start(&client, "narrowed-pop", "narrowed").ordered().build().unwrap();
    assert_eq!(around_a_bad_message(&pop).await, good);
    assert_eq!(pop.shutdown(PATIENCE).await.dead_letters, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_keys_pass_a_stuck_one_that_has_more_messages_than_the_buffer() {
    let client = filled(cluster_of_version_four(), "stuck-key", 400).await;
    let member = client.group_consumer("stuck-key").subscribe("stuck-key", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).ordered_by_key().max_buffered(16).build().unwrap();
    let (processed, is_stuck) = (watch::Sender::new(Vec::new()), Arc::new(AtomicBool::new(true)));
    let (shared, fails) = (processed.clone(), Arc::clone(&is_stuck));
    let _run = member.spawn(NonZeroUsize::new(4).unwrap(), move |message| {
        if message.queue_offset() == 3 && fails.load(Relaxed) {
            return ready(Err("no stock"));
        }
        shared.send_modify(|all| all.push(message.queue_offset()));
        ready(Ok(()))
    });
    until(&processed, |all| all.len() == 360).await;
    is_stuck.store(false, Relaxed);
    let all = until(&processed, |all| all.len() >= 400).await;
    assert_eq!(all[360..], Vec::from_iter((3..400).step_by(10)));
    wait_until_passed(&client, "stuck-key", "stuck-key").await;
    assert_eq!(member.shutdown(PATIENCE).await.processed.acked, 400);
}

const SECOND: Duration = Duration::from_secs(1);
