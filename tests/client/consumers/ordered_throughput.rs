//! How well ordered batches use their handlers during a backlog, in paused time.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{Client, HandlerError, MessageConsumer, QueuePosition, ReceivedMessage};
use tokio::time::{sleep, timeout};

use crate::support::{
    group_network::{Cluster, GROUP, Order, member},
    network::{MS, lock},
    values::{SECOND, count},
    wall_clock::PausedWallClock,
};

/// An application that writes batches to a database.
#[derive(Clone, Copy)]
struct Writer {
    handlers: usize,
    batch_size: usize,
    /// The time of one write, whatever its size.
    work: Duration,
}

impl Writer {
    /// Checks that `consumer` delivers at least `percent` of what the handlers can write. Counts for the
    /// time of `rounds` writes, after a warm-up of the same length.
    async fn assert_utilization(self, consumer: impl MessageConsumer, rounds: u32, percent: usize) {
        let _clock = PausedWallClock::enter();
        consumer.start().await.expect("a start");
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&sizes);
        let handler = move |batch: Vec<ReceivedMessage>| {
            lock(&shared).push(batch.len());
            async move {
                sleep(self.work).await;
                Ok::<_, HandlerError>(())
            }
        };
        let run = consumer.run_batches(count(self.handlers), count(self.batch_size), 50 * MS, handler);
        let warm_up = async {
            sleep(rounds * self.work).await;
            lock(&sizes).clear();
        };
        tokio::join!(timeout(2 * rounds * self.work, run), warm_up).0.expect_err("a run that goes on");
        let sizes = lock(&sizes);
        let written: usize = sizes.iter().sum();
        let capacity = self.handlers * self.batch_size * rounds as usize;
        println!("{:.0} messages a second", written as f64 / (rounds * self.work).as_secs_f64());
        assert!(100 * written >= percent * capacity, "{written} of {capacity} in {sizes:?}");
    }
}

/// A client 10 ms away from a backlog of `messages` in each of `queues`.
fn client(queues: u32, messages: usize) -> Client {
    Cluster::with(queues, messages).distant_host().client().build().expect("valid settings")
}

/// The buffer holds a third of a batch for each queue, so each batch waits for 50 ms before its write.
/// One batch at a time would use 5 % of the handlers.
#[tokio::test(start_paused = true)]
async fn a_batch_that_waits_for_its_queue_does_not_keep_other_handlers_idle() {
    let consumer = member(&client(16, 1_000)).ordered().max_buffered(512).build().unwrap();
    Writer { handlers: 8, batch_size: 100, work: 20 * MS }.assert_utilization(consumer, 10, 20).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_default_buffer_holds_full_batches_for_many_queues() {
    let builder = client(48, 200).pull_consumer(GROUP, "orders").start(QueuePosition::Earliest);
    let consumer = builder.ordered().build().unwrap();
    Writer { handlers: 2, batch_size: 100, work: 20 * MS }.assert_utilization(consumer, 10, 90).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_backlog_in_256_queues_keeps_few_or_many_handlers_busy() {
    for (order, handlers) in [(Order::ByQueue, 20), (Order::ByQueue, 4), (Order::ByKey, 4)] {
        let consumer = order.of(member(&client(256, 500))).build().unwrap();
        Writer { handlers, batch_size: 100, work: 20 * MS }.assert_utilization(consumer, 25, 90).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn slow_handlers_of_an_ordered_pop_consumer_get_full_batches() {
    let consumer = client(16, 400).pop_consumer(GROUP, "orders").ordered().build().unwrap();
    Writer { handlers: 4, batch_size: 32, work: SECOND / 2 }.assert_utilization(consumer, 16, 90).await;
}
