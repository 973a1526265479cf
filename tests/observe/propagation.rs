//! The context of an OpenTelemetry trace, from sends to the code that processes their messages.

use std::{collections::BTreeSet, future::ready, num::NonZeroUsize, time::Duration};

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use rocketmq_client::{
    BatchLimits, Client, EmbeddedBroker, HandlerError, Message, MessageConsumer, MessageDelivery as _,
    MessageFilter, Producer, QueuePosition, ReceivedMessage, SendOptions,
};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{sleep, timeout};
use tracing::{Instrument as _, info_span, subscriber::DefaultGuard};
use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _};

const PATIENCE: Duration = Duration::from_secs(40);
const MESSAGES: usize = 6;

struct Shop {
    exporter: InMemorySpanExporter,
    client: Client,
    producer: Producer,
    _rest: (EmbeddedBroker, SdkTracerProvider, DefaultGuard, LogSink),
}

impl Shop {
    /// Sends each message in a trace of its own, in all ways.
    async fn with_orders(filter: &str) -> Self {
        let exporter = InMemorySpanExporter::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
        // With a second dispatcher, tracing asks the one of each thread whether a span is enabled.
        let second = LogSink::install();
        let guard = tracing::subscriber::set_default(
            tracing_subscriber::registry().with(EnvFilter::new(filter)).with(layer),
        );
        let broker = EmbeddedBroker::builder().topic("orders", 1).start().await.expect("a free port");
        let client = Client::builder()
            .namesrv(broker.namesrv().as_str())
            .opentelemetry()
            .build()
            .expect("valid settings");
        let producer = client.producer("shop").timeout(PATIENCE).build().expect("valid settings");
        for number in 0..MESSAGES {
            let message = Message::new("orders", number.to_string());
            let send = async {
                match number % 3 {
                    0 => producer.send(message).await.map(drop),
                    1 => producer.submit(message).await?.await.map(drop),
                    _ => producer.send_batch(&[message], SendOptions::default()).await.map(drop),
                }
            };
            send.instrument(info_span!("checkout")).await.expect("a running broker");
        }
        Self { exporter, client, producer, _rest: (broker, provider, guard, second) }
    }

    fn spans(&self, name: &str) -> Vec<SpanData> {
        Vec::from_iter(
            self.exporter.get_finished_spans().expect("spans").into_iter().filter(|span| span.name == name),
        )
    }

    /// Runs `work` until each trace of a send has one span `bill`. Returns these.
    async fn billed(&self, work: impl Future) -> Vec<SpanData> {
        let earlier = self.spans("bill").len();
        let all = async {
            while self.spans("bill").len() < earlier + MESSAGES {
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            _ = work => {}
            all = timeout(PATIENCE, all) => all.expect("all messages"),
        }
        let traces = |spans: &[SpanData]| {
            BTreeSet::from_iter(spans.iter().map(|it| it.span_context.trace_id().to_bytes()))
        };
        let bills = self.spans("bill").split_off(earlier);
        assert_eq!((traces(&bills), traces(&bills).len()), (traces(&self.spans("checkout")), MESSAGES));
        bills
    }

    fn member(&self, group: &str) -> impl MessageConsumer {
        self.client
            .group_consumer(group)
            .subscribe("orders", MessageFilter::All)
            .build()
            .expect("valid settings")
    }
}

async fn bill(_: ReceivedMessage) -> Result<(), HandlerError> {
    tokio::task::yield_now().await;
    info_span!("bill").in_scope(|| Ok(()))
}

#[tokio::test]
async fn the_handlers_of_all_consumers_continue_the_trace_of_the_send() {
    let (shop, many) = (Shop::with_orders("info").await, NonZeroUsize::try_from(4).unwrap());
    let pull = shop.client.pull_consumer("pull", "orders").start(QueuePosition::Earliest).build().unwrap();
    let bills = [
        shop.billed(shop.member("group").run(many, bill)).await,
        shop.billed(shop.client.pop_consumer("pop", "orders").build().unwrap().run(many, bill)).await,
        shop.billed(pull.run(many, bill)).await,
    ];
    let parent = |span: &SpanData, name| {
        shop.spans(name).into_iter().find(|it| it.span_context.span_id() == span.parent_span_id)
    };
    for bill in bills.concat() {
        let send = parent(&bill, "process orders").and_then(|process| parent(&process, "send orders"));
        assert!(send.and_then(|send| parent(&send, "checkout")).is_some(), "{bill:?}");
    }
}

#[tokio::test]
async fn a_trace_continues_without_the_spans_of_the_client_and_in_a_span_that_the_closure_creates() {
    let shop = Shop::with_orders("observe=info").await;
    shop.billed(shop.member("late").run(NonZeroUsize::MIN, bill)).await;
    let early = |_| ready(Ok::<_, HandlerError>(())).instrument(info_span!("bill"));
    shop.billed(shop.member("early").run(NonZeroUsize::MIN, early)).await;
    assert!(shop.spans("send orders").is_empty() && shop.spans("process orders").is_empty());
}

#[tokio::test]
async fn received_messages_and_those_of_a_batch_have_spans_in_their_traces() {
    let shop = Shop::with_orders("info").await;
    let (receiving, batching) = (shop.member("receiving"), shop.member("batching"));
    shop.billed(async {
        for _ in 0..MESSAGES {
            let order = receiving.receive().await.unwrap();
            let billed = bill(order.clone()).instrument(order.span()).await;
            order.settle(billed).await.unwrap();
        }
    })
    .await;
    let bill_all = async |orders: Vec<ReceivedMessage>| {
        for order in orders {
            bill(order.clone()).instrument(order.span()).await?;
        }
        Ok::<_, HandlerError>(())
    };
    shop.billed(batching.run_batches(NonZeroUsize::MIN, MESSAGES.try_into().unwrap(), PATIENCE, bill_all))
        .await;
    let sends = Vec::from_iter(shop.spans("send orders").iter().map(|send| send.span_context.span_id()));
    let batch = shop.spans("process orders").into_iter().find(|span| !span.links.is_empty()).unwrap();
    assert_eq!(Vec::from_iter(batch.links.iter().map(|link| link.span_context.span_id())), sends);
    assert_eq!(batch.parent_span_id, sends[0]);
}

#[tokio::test]
async fn a_list_is_split_with_room_for_the_context() {
    let shop = Shop::with_orders("info").await;
    let (messages, mut limits) =
        (vec![Message::new("orders", vec![1; 1_000]); 4_500], BatchLimits::default());
    (limits.max_bytes, limits.max_messages) = (usize::MAX, usize::MAX);
    for sent in shop.producer.send_batches(&messages, limits, SendOptions::default()).await.unwrap() {
        sent.result.unwrap();
    }
}
