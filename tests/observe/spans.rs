//! The spans of producers and consumers, and the context that the application passes on in messages.

use std::{
    io,
    num::NonZeroUsize,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{
    AutoBatch, Client, EmbeddedBroker, FaultSite, Message, MessageFilter, QueuePosition, ReceivedMessage,
    SendOptions, StartPosition,
};
use rocketmq_transport::test_support::steady_clock;
use tracing::Span;

use crate::span_recorder::{RecordedSpan, SpanRecorder};

/// Starts a broker with the topic `orders`, and a client.
async fn start() -> (EmbeddedBroker, Client) {
    steady_clock();
    let broker = EmbeddedBroker::builder().topic("orders", 1).start().await.expect("a free port");
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
    (broker, client)
}

#[tokio::test]
async fn a_send_has_one_span_with_an_event_for_each_attempt() {
    let spans = SpanRecorder::install();
    let (broker, client) = start().await;
    let producer = client.producer("shop").build().unwrap();
    broker.set_faults(FaultSite::EveryBroker, ["code=310,times=1,answer=2:busy".parse().unwrap()]).unwrap();
    let receipt = producer.send(Message::new("orders", "two apples")).await.expect("the second attempt");
    let [span] = &spans.named("send orders")[..] else { panic!("one span") };
    let address = broker.brokers().next().unwrap().1;
    for (name, value) in [
        ("otel.kind", "producer"),
        ("messaging.system", "rocketmq"),
        ("messaging.operation.name", "send"),
        ("messaging.operation.type", "send"),
        ("messaging.destination.name", "orders"),
        ("messaging.message.id", receipt.message_id()),
        ("messaging.message.body.size", "10"),
        ("server.address", address.host()),
        ("server.port", &address.port().to_string()),
    ] {
        assert_eq!(span.fields.get(name).map(String::as_str), Some(value), "{name}");
    }
    assert!(!span.fields.contains_key("error.type"));
    let attempts = span.events.iter().filter(|event| event.contains_key("attempt"));
    let codes: Vec<_> = attempts.map(|event| event.get("code_id").map(String::as_str)).collect();
    assert_eq!(codes, [Some("RMQ-C08"), None]);

    producer.send(Message::new("orders", "")).await.expect_err("it is empty");
    let failed = &spans.named("send orders")[1];
    assert_eq!((&*failed.fields["error.type"], &*failed.fields["otel.status_code"]), ("RMQ-C01", "ERROR"));
}

#[tokio::test]
async fn the_application_passes_its_context_from_the_span_of_the_send_to_that_of_the_processing() {
    let spans = SpanRecorder::install();
    let (broker, client) = start().await;
    let builder = || {
        client.producer("shop").before_send(|message| {
            let sending = Span::current().id().expect("the span of the send").into_u64();
            message.set_property("trace", sending.to_string()).expect("a valid property");
        })
    };
    let order = || Message::new("orders", "two apples");
    let producer = builder().build().unwrap();
    producer.send(order()).await.unwrap();
    producer.send_oneway(order()).await.unwrap();
    producer.send_batch(&[order(), order()], SendOptions::default()).await.unwrap();
    producer.begin_transaction(order(), SendOptions::default()).await.unwrap().commit().await.unwrap();
    builder().auto_batch(AutoBatch::default()).build().unwrap().send(order()).await.unwrap();
    while broker.stored_count("orders") < 6 {
        tokio::task::yield_now().await;
    }

    let parents = Arc::new(Mutex::new(Vec::new()));
    let consumer = client.pop_consumer("billing", "orders").start(StartPosition::Earliest).before_process({
        let parents = Arc::clone(&parents);
        move |message, span| {
            let parent = message.property("trace").expect("the context").parse::<u64>().unwrap();
            parents.lock().unwrap().push((parent, span.id().expect("an enabled span").into_u64()));
        }
    });
    let consumer = consumer.build().unwrap();
    let (process, inside) = (async |_: ReceivedMessage| Ok::<_, io::Error>(()), Arc::clone(&parents));
    let end = async {
        while inside.lock().unwrap().len() < 6 {
            tokio::task::yield_now().await;
        }
        consumer.shutdown(Duration::from_secs(5)).await
    };
    let (run, _) = tokio::join!(consumer.run(NonZeroUsize::MIN, process), end);
    run.unwrap();
    let (sent, processed) = (spans.named("send orders"), spans.named("process orders"));
    assert_eq!((sent.len(), processed.len()), (5, 6));
    for (parent, process) in parents.lock().unwrap().iter() {
        let has_id = |id: u64| move |span: &&RecordedSpan| span.id == id;
        assert!(sent.iter().any(|span| span.id == *parent));
        let process = processed.iter().find(has_id(*process)).expect("the span of the processing");
        assert_eq!(process.fields["messaging.consumer.group.name"], "billing");
    }
    assert_eq!(spans.named("ack orders").len(), 6);
}

#[tokio::test]
async fn each_receive_of_a_member_has_a_span_with_the_topic_of_its_message() {
    steady_clock();
    let spans = SpanRecorder::install();
    let broker = EmbeddedBroker::builder().topic("orders", 1).topic("refunds", 1).start().await.unwrap();
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let producer = client.producer("shop").build().unwrap();
    let member = client.group_consumer("billing").start(QueuePosition::Earliest);
    let member = member.subscribe("orders", MessageFilter::All).subscribe("refunds", MessageFilter::All);
    let member = member.build().unwrap();

    let refund = producer.send(Message::new("refunds", "one apple")).await.unwrap();
    member.receive().await.unwrap().ack();
    let order = producer.send(Message::new("orders", "two apples")).await.unwrap();
    member.receive_batch(NonZeroUsize::MAX).await.unwrap().remove(0).ack();
    for (topic, receipt) in [("refunds", refund), ("orders", order)] {
        let [span] = &spans.named(&format!("receive {topic}"))[..] else { panic!("one span for {topic}") };
        for (name, value) in [
            ("otel.kind", "client"),
            ("messaging.operation.name", "receive"),
            ("messaging.destination.name", topic),
            ("messaging.consumer.group.name", "billing"),
            ("messaging.message.id", receipt.message_id()),
        ] {
            assert_eq!(span.fields.get(name).map(String::as_str), Some(value), "{name}");
        }
    }

    // A call without a message has no topic.
    member.close();
    member.receive().await.expect_err("the member is closed");
    let [span] = &spans.named("receive")[..] else { panic!("one span without a topic") };
    assert!(!span.fields.contains_key("messaging.destination.name"));
}
