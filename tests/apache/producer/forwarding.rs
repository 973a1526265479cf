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

#[tokio::test(flavor = "multi_thread")]
async fn the_filters_tags_and_keys_that_java_accepts_are_accepted_and_passed_on() {
    let (cluster, topic) = (cluster_for_consumers(), "java-texts");
    cluster.create_topic(topic, 1).unwrap();
    let producer = started(producer(cluster.namesrv())).await;
    for tag in ["", " ", "a\u{3000}", "*", "a"] {
        let message = Message::new(topic, "body").with_tag(tag).with_keys(["", "k1 k2", "k\t\u{3000}3"]);
        producer.send(message.with_property("gap", "\u{3000}").unwrap()).await.unwrap();
    }
    let all = [None, Some(" "), Some("a\u{3000}"), Some("*"), Some("a")];
    let cases = [
        ("*", &all[..]),
        ("", &all),
        ("||a|| ", &all[4..]),
        ("a || *", &all[3..]),
        ("a\u{3000}", &all[2..3]),
    ];
    for (index, (expression, tags)) in cases.into_iter().enumerate() {
        let member =
            client(cluster).group_consumer(format!("{topic}-{index}")).start(QueuePosition::Earliest);
        let member =
            member.subscribe(topic, MessageFilter::TagExpression(expression.into())).build().unwrap();
        for tag in tags {
            let delivery = next(&member).await;
            let copy = Message::from(&*delivery);
            assert_eq!((copy.tag(), copy.property("gap")), (*tag, Some("\u{3000}")), "{expression:?}");
            assert_eq!(copy.keys(), ["k1", "k2", "k\t\u{3000}3"]);
            copy.check(4).unwrap();
            delivery.ack();
        }
        member.shutdown(BUDGET).await;
    }
}
