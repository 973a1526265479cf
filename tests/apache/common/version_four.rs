//! The features that 4.x brokers lack, and the client's workarounds.

use std::time::{Duration, SystemTime};

use rocketmq_client::{
    BrokerSelection, Client, Delay, Message, MessageFilter, MessageQueue, QueuePosition, ResetPoint,
    SendOptions, TimeBoundary,
};
use rocketmq_transport::Certainty;
use tokio::time::{sleep, timeout};

use crate::support::setup::{BUDGET, client, cluster_of_version_four, producer};

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_by_time_is_refused_before_anything_is_stored() {
    let (cluster, topic) = (cluster_of_version_four(), "four-timer");
    cluster.create_topic(topic, 1).unwrap();
    let message = Message::new(topic, "later").with_delay(Delay::After(Duration::from_secs(10)));
    let error = producer(cluster.namesrv()).build().unwrap().send(message).await.unwrap_err();
    assert_eq!((error.code_id(), error.certainty()), ("RMQ-C24", Certainty::NotSent), "{error}");
    assert!(error.to_string().contains("the broker has 4.9.7; use a delay level"), "{error}");
    let offsets = client(cluster).offsets().timeout(BUDGET);
    let latest = offsets.latest(offsets.queues(topic).await.unwrap()).await.into_complete().unwrap();
    assert_eq!(latest[0].1, 0);
}

/// Creates `topic` with one message, and after it a batch of 199. Returns the queue and the times of the two.
async fn message_and_batch(client: &Client, topic: &str) -> (MessageQueue, [SystemTime; 2]) {
    cluster_of_version_four().create_topic(topic, 1).expect("a running broker");
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
    let queue = MessageQueue::new(topic, "broker-a", 0);
    let mut times = [SystemTime::UNIX_EPOCH; 2];
    for (offset, messages) in [(0, 1), (1, 199)] {
        let batch = vec![Message::new(topic, "apple"); messages];
        producer.send_batch(&batch, SendOptions::default()).await.expect("a running broker");
        // The broker lists a message a moment after it has stored it, and shares this machine's clock.
        times[offset] = timeout(BUDGET, async {
            loop {
                let last = i64::try_from(offset + messages - 1).expect("a small number");
                let page =
                    client.admin().timeout(BUDGET).read_queue(&queue, last).await.expect("a running broker");
                match page.messages.into_iter().flatten().next() {
                    Some(message) if SystemTime::now() > message.stored_at() + 5 * MS => {
                        break message.stored_at();
                    }
                    _ => sleep(5 * MS).await,
                }
            }
        })
        .await
        .expect("the message is listed");
    }
    (queue, times)
}

const MS: Duration = Duration::from_millis(1);

#[tokio::test(flavor = "multi_thread")]
async fn offsets_by_time_are_exact() {
    let client = client(cluster_of_version_four());
    let (queue, [single, batch]) = message_and_batch(&client, "four-times").await;
    let offsets = client.offsets().timeout(BUDGET);
    for (time, expected) in
        [(single, [0, 0]), (single + MS, [1, 0]), (batch, [1, 199]), (batch + MS, [200, 199])]
    {
        for (boundary, expected) in [TimeBoundary::Lower, TimeBoundary::Upper].into_iter().zip(expected) {
            let found = offsets.at_time(time, boundary, [queue.clone()]).await.into_complete().unwrap();
            assert_eq!(found[0].1, expected, "{boundary:?} {time:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_follows_a_reset_to_the_exact_time() {
    let (client, name) = (client(cluster_of_version_four()), "four-reset");
    let (queue, [single, batch]) = message_and_batch(&client, name).await;
    let consumer = client
        .group_consumer(name)
        .subscribe(name, MessageFilter::All)
        .start(QueuePosition::Earliest)
        .build()
        .unwrap();
    let (admin, offsets) = (client.admin().timeout(BUDGET), client.offsets().timeout(BUDGET));
    for (first, next_reset) in [(0, Some(batch)), (1, Some(single + MS)), (1, None)] {
        for offset in first..200 {
            let delivery = timeout(BUDGET, consumer.receive()).await.unwrap().unwrap();
            assert_eq!(delivery.queue_offset(), offset);
            delivery.ack();
        }
        let Some(time) = next_reset else { break };
        offsets.commit(name, [(queue.clone(), 200)]).await.into_complete().unwrap();
        let reset = admin.reset_offsets(name, name, ResetPoint::Time(time), &BrokerSelection::All).await;
        assert_eq!(reset.unwrap().remove(0).result.unwrap()[0].to, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_begins_at_its_start() {
    let (client, topic) = (client(cluster_of_version_four()), "four-starts");
    let (_, [_, batch]) = message_and_batch(&client, topic).await;
    let member = client.group_consumer("four-member").subscribe(topic, MessageFilter::All);
    let member = member.start(QueuePosition::Time(batch)).build().unwrap();
    assert_eq!(timeout(BUDGET, member.receive()).await.unwrap().unwrap().queue_offset(), 1);
    let pull = client.pull_consumer("four-pull", topic).start(QueuePosition::Latest).build().unwrap();
    pull.start().await.unwrap();
    let producer = client.producer("apache-suite").timeout(BUDGET).build().unwrap();
    producer.send(Message::new(topic, "new")).await.unwrap();
    assert_eq!(timeout(BUDGET, pull.receive()).await.unwrap().unwrap().queue_offset(), 200);
}
