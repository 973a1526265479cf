//! A message of a backlog, from its pull to the end of its handler. The consumer is set up as in the
//! benchmark's grid. The counts include the broker, which is in the same runtime.

use std::{
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use rocketmq_client::{
    BuildError, Client, GroupConsumer, GroupConsumerBuilder, Message, MessageConsumer, MessageFilter,
    QueuePosition, ReceivedMessage, RunHandle, StartPosition,
};
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use super::{
    broker::{self, ADDRESS, Shape, TOPIC},
    call::paused_runtime,
};

pub(super) fn unordered(count: u64) {
    measure(Shape::USUAL, count, |client| member(client).build(), Handler::Single);
}

pub(super) fn ordered(count: u64) {
    measure(Shape::USUAL, count, ordered_member, Handler::Single);
}

pub(super) fn ordered_in_many_queues(count: u64) {
    measure(Shape::WIDE, count, ordered_member, Handler::Single);
}

pub(super) fn ordered_batches(count: u64) {
    measure(Shape::WIDE, count, ordered_member, Handler::Batches);
}

pub(super) fn slow_ordered_batches(count: u64) {
    measure(Shape::WIDE, count, ordered_member, Handler::SlowBatches);
}

pub(super) fn pop(count: u64) {
    let build =
        |client: &Client| client.pop_consumer("billing", TOPIC).start(StartPosition::Earliest).build();
    measure(Shape::USUAL, count, build, Handler::Single);
}

fn member(client: &Client) -> GroupConsumerBuilder {
    client.group_consumer("billing").subscribe(TOPIC, MessageFilter::All).start(QueuePosition::Earliest)
}

fn ordered_member(client: &Client) -> Result<GroupConsumer, BuildError> {
    member(client).ordered().build()
}

#[derive(Clone, Copy)]
enum Handler {
    /// Yields once for each message.
    Single,
    /// Yields once for each batch of up to 32.
    Batches,
    /// Sleeps 20 ms for each batch of up to 100.
    SlowBatches,
}

impl Handler {
    fn spawn(self, consumer: &impl MessageConsumer, handled: Arc<AtomicU64>) -> RunHandle {
        let max = match self {
            Self::Single => {
                return consumer.spawn(HANDLERS, move |message| self.handle([message], Arc::clone(&handled)));
            }
            Self::Batches => BATCH,
            Self::SlowBatches => SLOW_BATCH,
        };
        consumer
            .spawn_batches(HANDLERS, max, BATCH_WAIT, move |batch| self.handle(batch, Arc::clone(&handled)))
    }

    async fn handle(self, batch: impl AsRef<[ReceivedMessage]>, handled: Arc<AtomicU64>) -> Result<(), !> {
        match self {
            Self::Single | Self::Batches => yield_now().await,
            // Boxed, to keep the future of the other handlers small.
            Self::SlowBatches => Box::pin(sleep(SLOW_BATCH_TIME)).await,
        }
        handled.fetch_add(batch.as_ref().len() as u64, Relaxed);
        Ok(())
    }
}

fn measure<C: MessageConsumer>(
    shape: Shape,
    count: u64,
    build: fn(&Client) -> Result<C, BuildError>,
    handler: Handler,
) {
    paused_runtime().block_on(consume(shape, count, build, handler));
}

async fn consume<C: MessageConsumer>(
    shape: Shape,
    count: u64,
    build: fn(&Client) -> Result<C, BuildError>,
    handler: Handler,
) {
    // A lease on a queue also ends by the wall clock. With the real one, a slow run would lose its queues and
    // repeat their messages.
    #[cfg(rocketmq_simulation)]
    let _system = rocketmq_client::SimulatedSystem::enter(1, SystemTime::UNIX_EPOCH + START);
    let client = Client::builder()
        .namesrv(ADDRESS)
        .connector(broker::start_with(shape, count))
        .build()
        .expect("a client");
    let consumer = build(&client).expect("a consumer");
    let handled = Arc::new(AtomicU64::new(0));
    let run = handler.spawn(&consumer, Arc::clone(&handled));
    let began = Instant::now();
    while handled.load(Relaxed) < count {
        assert!(began.elapsed() < TIME_LIMIT, "{handled:?} of {count} messages: {:?}", consumer.status());
        sleep(Duration::from_millis(100)).await;
    }
    let paused_time = SystemTime::UNIX_EPOCH + START + began.elapsed();
    assert_eq!(
        client_wall_clock(),
        paused_time,
        "the wall clock is not paused: use the flags of tests/scripts/instructions"
    );
    client.shutdown(TIME_LIMIT).await;
    assert_eq!(run.await.expect("the run ends without an error").acked, count);
}

/// The wall clock as the client reads it, in whole milliseconds.
fn client_wall_clock() -> SystemTime {
    ReceivedMessage::builder(Message::new(TOPIC, "")).build().born_at()
}

/// The wall clock at the beginning of a run, since the Unix epoch.
const START: Duration = Duration::from_secs(1_700_000_000);
const HANDLERS: NonZeroUsize = NonZeroUsize::new(20).expect("not zero");
const BATCH: NonZeroUsize = NonZeroUsize::new(32).expect("not zero");
const SLOW_BATCH: NonZeroUsize = NonZeroUsize::new(100).expect("not zero");
const SLOW_BATCH_TIME: Duration = Duration::from_millis(20);
const BATCH_WAIT: Duration = Duration::from_millis(10);
const TIME_LIMIT: Duration = Duration::from_secs(60);
