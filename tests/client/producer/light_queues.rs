//! Messages for lite topics and light message queues, at brokers with and without `enableLmq`.

use futures_util::future::join_all;
use rocketmq_client::{EmbeddedBroker, Message, Producer};
use rocketmq_transport::{Certainty, test_support::steady_clock};
use tokio::time::sleep;

use crate::support::{
    network::{
        MS, Network, ONE_BROKER, Reply, SEND, STORED, Scripted, TOPIC_SETTINGS, TWO_BROKERS, answer, message,
    },
    values::{SECOND, V5_5_0},
};

const V5_3_1: i16 = 475;
const DISABLED: Reply = Reply::Answer(MS, 17, "No topic in this broker");
const ENABLED: Reply = Reply::Body(MS, r#"{"readQueueNums":1,"writeQueueNums":1,"perm":6}"#);

fn broker(network: &Network, address: &str, version: i16, reply: Reply) -> Scripted {
    let broker = network
        .peer(address, move |request, _| if request.code().0 == TOPIC_SETTINGS { reply } else { STORED });
    broker.set_version(version);
    broker
}

fn light() -> Message {
    message().with_property("INNER_MULTI_DISPATCH", "%LMQ%a").expect("a valid name")
}

fn lite() -> Message {
    message().with_property("__LITE_TOPIC", "user-7").expect("a valid name")
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_light_queues_gets_no_such_message_until_it_restarts_with_them() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let (before, producer) = (broker(&network, "a:1", V5_5_0, DISABLED), network.producer().build().unwrap());
    producer.send(message()).await.unwrap();
    assert_eq!(before.count(TOPIC_SETTINGS), 0, "a plain message asks nothing");
    for sent in join_all([light(), lite(), light()].map(|message| producer.send(message))).await {
        let error = sent.unwrap_err();
        assert_eq!((error.code_id(), error.certainty()), ("RMQ-C24", Certainty::NotSent));
        assert!(error.to_string().contains("enableLmq=true") && error.is_permanent(), "{error}");
    }
    producer.send(message()).await.unwrap();
    assert_eq!((before.count(TOPIC_SETTINGS), before.count(SEND)), (1, 2));

    let after = broker(&network, "a:1", V5_5_0, ENABLED);
    before.cut();
    sleep(SECOND).await;
    for message in [light(), lite()] {
        producer.send(message).await.unwrap();
    }
    assert_eq!((after.count(TOPIC_SETTINGS), after.count(SEND)), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn another_broker_takes_the_message() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let brokers = [broker(&network, "a:1", V5_5_0, DISABLED), broker(&network, "b:1", V5_5_0, ENABLED)];
    let producer = network.producer().build().unwrap();
    for _ in 0..6 {
        producer.send(light()).await.unwrap();
    }
    assert_eq!(brokers.map(|broker| broker.count(SEND)), [0, 6]);
}

#[tokio::test(start_paused = true)]
async fn without_a_clear_answer_the_message_is_sent() {
    let (direct, proxied) = (Reply::Body(MS, ONE_BROKER), Reply::ProxyRoute(ONE_BROKER));
    for (route, version, reply, questions) in [
        (direct, V5_5_0, answer(16, "no permission"), 1),
        (direct, V5_5_0, answer(3, "not supported"), 1),
        (direct, V5_5_0, Reply::Silence, 1),
        // These brokers deny the queue although they have it.
        (direct, V5_3_1, DISABLED, 0),
        (direct, 0, DISABLED, 0),
        (proxied, V5_5_0, DISABLED, 0),
    ] {
        let network = Network::default();
        network.always("ns:1", route);
        let (broker, producer) =
            (broker(&network, "a:1", version, reply), network.producer().build().unwrap());
        for _ in 0..2 {
            for sent in join_all([light(), light()].map(|message| producer.send(message))).await {
                sent.unwrap();
            }
            sleep(60 * SECOND).await;
        }
        assert_eq!((broker.count(TOPIC_SETTINGS), broker.connections().0), (questions, 1), "{reply:?}");
    }
}

#[tokio::test]
async fn the_embedded_broker_takes_such_messages() {
    steady_clock();
    let broker = EmbeddedBroker::builder().topic("orders", 1).start().await.unwrap();
    let producer = Producer::builder("shop").namesrv(broker.namesrv().as_str()).build().unwrap();
    for message in [light(), lite()] {
        producer.send(message).await.unwrap();
    }
}
