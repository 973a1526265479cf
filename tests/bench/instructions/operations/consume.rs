//! A message of a backlog, from its pull to the end of its handler. The consumer is set up as in the
//! benchmark's grid. The counts include the broker, which is in the same runtime.

use std::{
    convert::{Infallible, identity},
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use rocketmq_client::{Client, GroupConsumerBuilder, Message, MessageFilter, QueuePosition, ReceivedMessage};
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use super::{
    broker::{self, ADDRESS, TOPIC},
    call::paused_runtime,
};

pub(super) fn unordered(count: u64) {
    paused_runtime().block_on(consume(count, identity));
}

pub(super) fn ordered(count: u64) {
    paused_runtime().block_on(consume(count, GroupConsumerBuilder::ordered));
}

async fn consume(count: u64, configure: fn(GroupConsumerBuilder) -> GroupConsumerBuilder) {
    // A lease on a queue also ends by the wall clock. With the real one, a slow run would lose its queues and
    // repeat their messages.
    #[cfg(rocketmq_simulation)]
    let _system = rocketmq_client::SimulatedSystem::enter(1, SystemTime::UNIX_EPOCH + START);
    let client =
        Client::builder().namesrv(ADDRESS).connector(broker::start(count)).build().expect("a client");
    let builder = client.group_consumer("billing").subscribe(TOPIC, MessageFilter::All);
    let consumer = configure(builder.start(QueuePosition::Earliest)).build().expect("a consumer");
    let handled = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&handled);
    let run = consumer.spawn(HANDLERS, move |message| {
        let counter = Arc::clone(&counter);
        async move {
            yield_now().await;
            drop(message);
            counter.fetch_add(1, Relaxed);
            Ok::<(), Infallible>(())
        }
    });
    let began = Instant::now();
    while handled.load(Relaxed) < count {
        assert!(began.elapsed() < TIME_LIMIT, "{handled:?} of {count} messages: {:?}", consumer.status());
        sleep(Duration::from_millis(100)).await;
    }
    let paused_time = SystemTime::UNIX_EPOCH + START + began.elapsed();
    assert_eq!(
        client_wall_clock(),
        paused_time,
        "the wall clock is not paused: use the flags of tests/instructions"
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
const TIME_LIMIT: Duration = Duration::from_secs(60);
