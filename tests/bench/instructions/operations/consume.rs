//! A message of a backlog, from its pull to the end of its handler. The consumer is set up as in the
//! benchmark's grid. The counts include the broker, which is in the same runtime.

use std::{
    convert::{Infallible, identity},
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{Client, GroupConsumerBuilder, MessageFilter, QueuePosition};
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
    client.shutdown(TIME_LIMIT).await;
    assert_eq!(run.await.expect("the run ends without an error").acked, count);
}

const HANDLERS: NonZeroUsize = NonZeroUsize::new(20).expect("not zero");
const TIME_LIMIT: Duration = Duration::from_secs(60);
