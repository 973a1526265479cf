//! Sends that need a route while name servers are missing, hang or are slow.

use std::{sync::Arc, time::Duration};

use rocketmq_client::{
    AutoBatch, Client, MessageQueue, Producer, ProducerBuilder, ReceivedMessage, RequestError, SendOptions,
    WhenUnreachable,
};
use rocketmq_transport::{Certainty, ErrorChain, Stage};
use tokio::time::{Instant, sleep};

use crate::support::{
    network::{MS, Network, ONE_BROKER, ONE_QUEUE, ROUTE, Reply, STORED, answer, message},
    records::{Popped, Pulled, record},
    sweep,
    values::SECOND,
};

const NO_ROUTE: Reply = answer(17, "no route info of this topic");
const DEFAULT_ROUTE: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"a:1"}}],
    "queueDatas":[{"brokerName":"a","perm":7,"readQueueNums":8,"writeQueueNums":8}]}"#;

/// The operations that look up a route.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Send,
    Oneway,
    Submit,
    SubmitWithKey,
    AutoBatch,
    Batch,
    Transaction,
    Request,
    Reply,
    Recall,
}

impl Kind {
    const ALL: [Self; 10] = [
        Self::Send,
        Self::Oneway,
        Self::Submit,
        Self::SubmitWithKey,
        Self::AutoBatch,
        Self::Batch,
        Self::Transaction,
        Self::Request,
        Self::Reply,
        Self::Recall,
    ];

    /// Runs the operation with a new producer. Returns the text of its error, and its duration.
    async fn run(self, mut builder: ProducerBuilder) -> (Result<(), String>, Duration) {
        if self == Self::AutoBatch {
            builder = builder.auto_batch(AutoBatch::default());
        }
        let began = Instant::now();
        let result = Box::pin(self.send(&builder.build().expect("valid settings"))).await;
        (result.map_err(|error| ErrorChain::new(&&*error).to_string()), began.elapsed())
    }

    async fn send(self, producer: &Producer) -> Result<(), Box<dyn std::error::Error>> {
        let options = SendOptions::default();
        match self {
            Self::Send => drop(producer.send(message()).await?),
            Self::Oneway => drop(producer.send_oneway(message()).await?),
            Self::Submit => drop(producer.submit(message()).await?.await?),
            Self::SubmitWithKey => drop(producer.submit(message().with_sharding_key("key")?).await?.await?),
            Self::AutoBatch => drop(tokio::try_join!(producer.send(message()), producer.send(message()))?),
            Self::Batch => drop(producer.send_batch(&[message(), message()], options).await?),
            Self::Transaction => drop(producer.begin_transaction(message(), options).await?),
            Self::Request => match producer.request(message(), options).await {
                // The request was stored, and nobody replies.
                Err(RequestError::NoReply(_)) => {}
                other => drop(other?),
            },
            Self::Reply => drop(producer.reply(&request().await, "42").await?),
            // The handle of a message of `orders` at broker a.
            Self::Recall => producer.recall("djEgb3JkZXJzIGEgMSAwQQ==").await?,
        }
        Ok(())
    }
}

/// A request as a consumer receives it. Applications cannot set its properties, so it is read from a broker.
async fn request() -> ReceivedMessage {
    let properties =
        ["REPLY_TO_CLIENT", "CORRELATION_ID", "CLUSTER"].map(|name| format!("{name}\u{1}x\u{2}"));
    let pulled = Pulled { queue: 0, messages: Popped::singles(0, 1), next: 1, range: (0, 1), suggested: 0 };
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.always("a:1", Reply::PulledRecords(pulled, record(0, 0, b"price?", &properties.concat()).leak()));
    let page = network.client().admin().read_queue(&MessageQueue::new("orders", "a", 0), 0).await;
    page.expect("the broker answers").messages.remove(0).expect("a valid record")
}

/// A network with a broker and without a name server.
fn network() -> Network {
    let network = Network::default();
    network.always("a:1", STORED);
    network
}

/// Adds a name server that responds after `delay`, and knows only the default topic.
fn creating_name_server(network: &Network, address: &str, delay: Duration) {
    network.peer(address, move |request, _| match request.field("topic").as_deref() {
        Some("TBW102") => Reply::Body(delay, DEFAULT_ROUTE),
        _ => Reply::Answer(delay, 17, "no route info of this topic"),
    });
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_send_waits_for_a_name_server_that_starts_later() {
    for kind in Kind::ALL {
        let network = network();
        let start = async {
            sleep(3_050 * MS).await;
            network.name_server(ONE_BROKER);
        };
        let ((result, elapsed), ()) = tokio::join!(kind.run(network.producer().timeout(60 * SECOND)), start);
        assert_eq!(result, Ok(()), "{kind:?}");
        assert!(elapsed <= 3_250 * MS || kind == Kind::Request, "{kind:?}: {elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_send_names_the_missing_name_server_at_its_deadline() {
    for kind in Kind::ALL {
        let (result, elapsed) = kind.run(network().producer()).await;
        let text = result.unwrap_err();
        assert!(
            ["RMQ-C05", "ns:1", "connection refused"].iter().all(|part| text.contains(part)),
            "{kind:?}: {text}"
        );
        assert_eq!(elapsed, 3 * SECOND, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_send_fails_at_once_if_it_must_not_wait_or_waiting_cannot_help() {
    let network = network();
    network.always("ns:2", NO_ROUTE);
    network.always("ns:3", answer(16, "check signature failed"));
    for kind in Kind::ALL {
        for (builder, code) in [
            (network.producer().when_unreachable(WhenUnreachable::Fail), "RMQ-C05"),
            (network.producer().attempts(1), "RMQ-C05"),
            (network.producer().namesrv("ns:2"), "RMQ-C03"),
            (network.producer().namesrv("ns:1;ns:2"), "RMQ-C05"),
            (network.producer().namesrv("ns:3"), "RMQ-C05"),
        ] {
            let (result, elapsed) = kind.run(builder).await;
            assert!(result.as_ref().is_err_and(|text| text.contains(code)), "{kind:?}: {result:?}");
            assert_eq!(elapsed, Duration::ZERO, "{kind:?}: {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_send_fails_once_the_name_server_is_back_after_a_long_outage() {
    let network = network();
    let producer = network.producer().timeout(300 * MS).build().unwrap();
    for _ in 0..100 {
        let error = producer.send(message()).await.unwrap_err();
        assert_eq!((error.stage(), error.certainty()), (Stage::Route, Certainty::NotSent));
    }
    network.name_server(ONE_BROKER);
    producer.send(message()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn sends_that_wait_for_a_name_server_share_their_lookups_and_keep_the_cause() {
    let network = network();
    let names = network.always("ns:1", Reply::Answer(20 * MS, 1, "not ready"));
    let producer = network.producer().build().unwrap();
    let mut sends = Vec::new();
    for _ in 0..100 {
        let producer = producer.clone();
        sends.push(tokio::spawn(async move { producer.send(message()).await }));
        sleep(3 * MS).await;
    }
    let before = names.count(ROUTE);
    for send in sends {
        // Some of the deadlines expire during a lookup.
        let error = send.await.unwrap().unwrap_err();
        assert_eq!((error.code_id(), error.elapsed()), ("RMQ-C05", 3 * SECOND), "{error}");
    }
    assert!(names.count(ROUTE) - before <= 15, "{}", names.count(ROUTE));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_wait_for_a_name_server() {
    let producer = network().producer().timeout(Duration::MAX).build().unwrap();
    let shutdown = async {
        sleep(SECOND).await;
        producer.shutdown(SECOND).await
    };
    let error = tokio::join!(producer.send(message()), shutdown).0.unwrap_err();
    assert_eq!((error.code_id(), error.elapsed()), ("RMQ-C10", 2 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_send_to_a_new_queue_waits_for_the_name_server() {
    let network = network();
    let names = network.name_server(ONE_QUEUE);
    let producer = network.producer().timeout(60 * SECOND).build().unwrap();
    producer.send(message()).await.unwrap();
    network.remove("ns:1");
    names.cut();
    sleep(SECOND).await;
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new("orders", "a", 1));
    let restart = async {
        sleep(20 * SECOND).await;
        network.name_server(ONE_BROKER);
    };
    let receipt = tokio::join!(producer.send_with(message(), options), restart).0.unwrap();
    assert!(receipt.elapsed() <= 21_200 * MS, "{:?}", receipt.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_created_while_one_of_two_name_servers_hangs() {
    let network = network();
    creating_name_server(&network, "ns:1", Duration::ZERO);
    network.always("ns:2", Reply::Silence);
    network.blackhole("ns:3");
    for list in sweep::cases(["ns:1;ns:2", "ns:2;ns:1", "ns:1;ns:3", "ns:3;ns:1"]) {
        for kind in Kind::ALL {
            let (result, elapsed) = kind.run(network.producer().namesrv(list)).await;
            assert_eq!(result, Ok(()), "{kind:?} with {list}");
            assert!(elapsed <= 600 * MS || kind == Kind::Request, "{kind:?} with {list}: {elapsed:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn slow_name_servers_are_heard_within_the_deadline() {
    let network = network();
    for address in ["ns:1", "ns:2"] {
        network.always(address, Reply::Body(2_200 * MS, ONE_BROKER));
    }
    for address in ["creating:1", "creating:2"] {
        creating_name_server(&network, address, 2_200 * MS);
    }
    network.always("empty:1", NO_ROUTE);
    for list in ["ns:1", "ns:1;ns:2", "empty:1;ns:1", "creating:1", "creating:1;creating:2"] {
        for kind in Kind::ALL {
            assert_eq!(kind.run(network.producer().namesrv(list)).await.0, Ok(()), "{kind:?} with {list}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_send_to_a_topic_waits_for_the_election_of_a_master() {
    const ONLY_A_REPLICA: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"1":"a:1"}}],
        "queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":1}]}"#;
    let network = Network::default();
    let (_, route) = network.changing_name_server(Reply::Body(Duration::ZERO, ONLY_A_REPLICA));
    network.always("a:1", STORED);
    let producer = network.producer().build().unwrap();
    let error = producer.send(message()).await.unwrap_err();
    assert_eq!((error.code_id(), error.elapsed()), ("RMQ-C04", 3 * SECOND));
    let elect = async {
        sleep(2 * SECOND).await;
        route.set(Reply::Body(Duration::ZERO, ONE_QUEUE));
    };
    tokio::join!(producer.send(message()), elect).0.unwrap();
}

/// `ns:1` has just restarted, and lacks the topic. `ns:2` is slow, and has it at broker b.
fn network_with_a_slow_route() -> Network {
    const AT_B: &str = r#"{"brokerDatas":[{"brokerName":"b","brokerAddrs":{"0":"b:1"}}],
        "queueDatas":[{"brokerName":"b","perm":6,"readQueueNums":1,"writeQueueNums":1}]}"#;
    let network = network();
    network.always("b:1", STORED);
    creating_name_server(&network, "ns:1", Duration::ZERO);
    network.always("ns:2", Reply::Body(2_200 * MS, AT_B));
    network
}

fn client_of_both(network: &Network) -> Client {
    let builder = Client::builder().namesrv("ns:1;ns:2").connector(Arc::new(network.clone()));
    builder.build().expect("valid settings")
}

#[tokio::test(start_paused = true)]
async fn the_route_of_a_slow_name_server_replaces_that_of_the_default_topic() {
    let producer = client_of_both(&network_with_a_slow_route()).producer("shop").build().unwrap();
    assert_eq!(producer.send(message()).await.unwrap().broker(), "a");
    sleep(2_200 * MS).await;
    assert_eq!(producer.send(message()).await.unwrap().broker(), "b");
}

#[tokio::test(start_paused = true)]
async fn a_reader_waits_for_the_slow_name_server_that_has_its_topic() {
    let queues = client_of_both(&network_with_a_slow_route()).offsets().queues("orders").await;
    assert_eq!(queues.unwrap(), [MessageQueue::new("orders", "b", 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_name_server_that_hangs_does_not_hide_a_route_that_another_one_gets_later() {
    for before in [NO_ROUTE, answer(1, "not ready")] {
        let network = network();
        let (names, route) = network.changing_name_server(before);
        network.always("ns:2", Reply::Silence);
        let producer = client_of_both(&network).producer("shop").timeout(60 * SECOND).build().unwrap();
        let create = async {
            sleep(5_500 * MS).await;
            route.set(Reply::Body(Duration::ZERO, ONE_BROKER));
        };
        let receipt = tokio::join!(producer.send(message()), create).0.unwrap();
        assert!(receipt.elapsed() <= 6_500 * MS, "{:?}", receipt.elapsed());
        // One a second for the topic, and one for the default topic.
        assert!(names.count(ROUTE) <= 14, "{}", names.count(ROUTE));
    }
}
