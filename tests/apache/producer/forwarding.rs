//! A received message is sent again, without what the broker has added.

use rocketmq_client::{Delay, Message, MessageFilter, QueuePosition};

use crate::{
    group::settings::next,
    pop::basics as consumer,
    support::setup::{BUDGET, client, cluster_for_consumers, producer, started},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_message_has_all_that_its_sender_gave_it_but_the_delay() {
    let cluster = cluster_for_consumers();
    for topic in ["forward-from", "forward-to"] {
        cluster.create_topic(topic, 1).unwrap();
    }
    let message = Message::new("forward-from", "body").with_tag("t").with_keys(["a", "b"]).with_flag(7);
    let message = message.with_property("colour", "red").unwrap().with_sharding_key("s").unwrap();
    let producer = started(producer(cluster.namesrv())).await;
    producer.send(message.clone().with_delay(Delay::Level(1))).await.unwrap();
    let popping = consumer::from_start(&client(cluster), "forward-from", "forward-from").build().unwrap();
    let received = consumer::next(&popping).await;
    producer.send(Message::from(&*received).with_topic("forward-to")).await.unwrap();

    let member = client(cluster).group_consumer("forward-to").subscribe("forward-to", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    let copy = next(&member).await;
    assert!(copy.sharding_key() == Some("s") && copy.message_id() != received.message_id());
    let (forwarded, mut expected) = (Message::from(&*copy), Vec::from_iter(message.properties()));
    expected.sort_unstable_by_key(|(name, _)| forwarded.properties().position(|(known, _)| known == *name));
    assert_eq!(Vec::from_iter(forwarded.properties()), expected);
    assert_eq!((forwarded.tag(), forwarded.keys(), forwarded.flag()), (Some("t"), message.keys(), 7));
    copy.ack();
    member.shutdown(BUDGET).await;
}
