//! A retry or a dead letter is compressed only if it has to be. Apache's proxy tells its gRPC consumers that
//! every compressed body is gzip, so some of them cannot read one.

use rocketmq_client::{
    Client, CompressionFormat, EmbeddedBroker, FaultSite, GroupConsumer, Message, MessageFilter,
    QueuePosition,
};
use rocketmq_transport::test_support::steady_clock;

use crate::support::{group_network::receive, network::MS, pop_scenarios::PATIENCE};

const BYTES: usize = 10_000;

async fn start(compression: Option<CompressionFormat>) -> (EmbeddedBroker, GroupConsumer) {
    steady_clock();
    let broker = EmbeddedBroker::builder().topic("orders", 1).delay_levels([MS]).start().await;
    let broker = broker.expect("a free port");
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
    let producer = client.producer("shop").timeout(PATIENCE);
    let producer = match compression {
        Some(format) => producer.compression(format),
        None => producer,
    };
    let message = Message::new("orders", "x".repeat(BYTES));
    producer.build().expect("valid settings").send(message).await.expect("a running broker");
    let member = client.group_consumer("billing").subscribe("orders", MessageFilter::All);
    (broker, member.start(QueuePosition::Earliest).build().expect("valid settings"))
}

fn is_compressed(broker: &EmbeddedBroker, topic: &str) -> bool {
    broker.stored(topic)[0].body.len() < BYTES
}

#[tokio::test]
async fn a_copy_is_compressed_only_if_its_original_was() {
    for compression in [None, Some(CompressionFormat::Lz4)] {
        let (broker, member) = start(compression).await;
        receive(&member).await.retry().await.unwrap();
        receive(&member).await.dead_letter("invalid").await.unwrap();
        let copies = ["%RETRY%billing", "%DLQ%billing"].map(|topic| is_compressed(&broker, topic));
        assert_eq!(copies, [compression.is_some(); 2], "{compression:?}");
    }
}

#[tokio::test]
async fn a_plain_copy_that_is_refused_for_its_size_is_compressed() {
    let (broker, member) = start(None).await;
    let delivery = receive(&member).await;
    broker.set_faults(FaultSite::EveryBroker, ["code=310,times=1,answer=13".parse().unwrap()]).unwrap();
    delivery.retry().await.unwrap();
    assert_eq!(receive(&member).await.body().len(), BYTES);
    assert!(is_compressed(&broker, "%RETRY%billing"));
}
