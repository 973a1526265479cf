//! Every wait has a limit, and a failure affects only its own send.

use std::time::Duration;

use futures_util::{FutureExt, future::BoxFuture};
use rocketmq_client::{
    AutoBatch, BatchLimits, Producer, ProducerBuilder, SendErrorKind, SendOptions, UnknownMessage,
};
use tokio::time::Instant;

use crate::support::network::{MS, Network, ONE_BROKER, Reply, STORED, message};

const LIMIT: Duration = Duration::from_millis(200);
/// The handle of a message of broker `a`.
const RECALL_HANDLE: &str = "djEgb3JkZXJzIGEgMSAwQQ==";

/// Each operation of a producer that can wait, with whether it succeeds. Each has a producer of its own, so
/// that none uses the route or the connection of another one.
fn operations(settings: impl Fn() -> ProducerBuilder) -> [(&'static str, BoxFuture<'static, bool>); 11] {
    let new = || settings().build().expect("valid settings");
    let [start, send, by_key, oneway, batch, batches, half, request, recall, resolve] =
        [(); 10].map(|()| new());
    let automatic = settings().auto_batch(AutoBatch::default()).build().expect("valid settings");
    let keyed = message().with_sharding_key("customer-17").expect("a valid key");
    let unknown = UnknownMessage::new("orders", "0A0000011A2B3C4D5E6F708192A3B4C5");
    let default = SendOptions::default;
    [
        ("start", async move { start.start().await.is_ok() }.boxed()),
        ("send", async move { send.send(message()).await.is_ok() }.boxed()),
        ("send by key", async move { by_key.send(keyed).await.is_ok() }.boxed()),
        ("send in a batch", async move { automatic.send(message()).await.is_ok() }.boxed()),
        ("send_oneway", async move { oneway.send_oneway(message()).await.is_ok() }.boxed()),
        ("send_batch", async move { batch.send_batch(&[message()], default()).await.is_ok() }.boxed()),
        (
            "send_batches",
            async move {
                let sent = batches.send_batches(&[message()], BatchLimits::default(), default()).await;
                sent.expect("valid messages").iter().all(|sent| sent.result.is_ok())
            }
            .boxed(),
        ),
        (
            "begin_transaction",
            async move { half.begin_transaction(message(), default()).await.is_ok() }.boxed(),
        ),
        ("request", async move { request.request(message(), default()).await.is_ok() }.boxed()),
        ("recall", async move { recall.recall(RECALL_HANDLE).await.is_ok() }.boxed()),
        ("resolve_unknown", async move { resolve.resolve_unknown(unknown, LIMIT).await.is_ok() }.boxed()),
    ]
}

/// Shuts a producer down during a send, which must end as well.
async fn shut_down(producer: Producer) {
    let pending = tokio::spawn({
        let producer = producer.clone();
        async move { producer.send(message()).await }
    });
    tokio::task::yield_now().await;
    producer.shutdown(LIMIT).await;
    pending.await.expect("a send does not panic").expect_err("there is no response");
}

#[tokio::test(start_paused = true)]
async fn every_operation_of_a_producer_ends_at_its_limit_without_any_response() {
    let silent_names = Network::default();
    silent_names.always("ns:1", STORED).freeze();
    let silent_broker = Network::default();
    silent_broker.name_server(ONE_BROKER);
    silent_broker.always("a:1", STORED).freeze();
    let no_dial = Network::default();
    no_dial.name_server(ONE_BROKER);
    no_dial.blackhole("a:1");
    for (network, succeed) in
        [(silent_names, &[][..]), (silent_broker, &["start", "send_oneway"]), (no_dial, &["start"])]
    {
        let settings = || network.producer().topics(["orders"]).timeout(LIMIT).attempts(1);
        for (name, operation) in operations(settings) {
            let start = Instant::now();
            assert_eq!(operation.await, succeed.contains(&name), "{name}");
            assert!(start.elapsed() <= LIMIT + 20 * MS, "{name} took {:?}", start.elapsed());
        }
        let start = Instant::now();
        shut_down(settings().build().unwrap()).await;
        assert!(start.elapsed() <= LIMIT + 20 * MS, "the shutdown took {:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_response_fails_its_send_and_not_the_connection() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", |_, number| if number == 0 { Reply::Bare } else { STORED });
    let producer = network.producer().build().unwrap();
    let error = producer.send(message()).await.unwrap_err();
    assert!(matches!(error.kind(), SendErrorKind::UnreadableAnswer(_)), "{error}");
    producer.send(message()).await.unwrap();
    assert_eq!(broker.connections(), (1, 0));
}
