//! Our consumers as an application would use them, behind the commands of [`row`].

use std::{
    collections::HashMap,
    io, mem,
    num::NonZeroUsize,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use rocketmq_bench_client::cpu_ns;
use rocketmq_client::{
    Client, MessageConsumer, MessageFilter, MessageQueue, QueuePosition, ReceivedMessage, StartPosition,
};
use serde_json::json;
use tokio::{
    runtime::{Builder, Runtime},
    task::yield_now,
    time::sleep,
};

use super::row;
use crate::{
    Measurement, Result,
    loads::{BATCH, BATCH_WAIT, CONSUMER_LOAD},
    messages,
};

/// Executes commands until standard input ends.
pub(crate) fn serve() -> Result<()> {
    let mut running: Option<(Runtime, Client)> = None;
    let mut meter = Arc::<Meter>::default();
    let mut last = meter.reading();
    for line in io::stdin().lines() {
        let line = line?;
        match Vec::from_iter(line.split(' '))[..] {
            ["join", kind, is_ordered, handler, namesrv, group, topic] => {
                meter = Arc::default();
                last = meter.reading();
                let runtime =
                    Builder::new_multi_thread().worker_threads(CONSUMER_LOAD.workers).enable_all().build()?;
                let client = Client::builder().namesrv(namesrv).build()?;
                let cell = Cell { kind, is_ordered: is_ordered.parse()?, handler, group, topic };
                runtime.block_on(async { cell.start(&client, &meter) })?;
                running = Some((runtime, client));
            }
            ["lap", messages, millis] => {
                meter.wait(messages.parse()?, Duration::from_millis(millis.parse()?))
            }
            ["leave"] => {
                let (runtime, client) = running.take().ok_or("no consumer")?;
                runtime.block_on(async { client.shutdown(SHUTDOWN_TIME).await });
            }
            _ => return Err(format!("unknown command `{line}`").into()),
        }
        println!("{}", json!(meter.lap(&mut last)));
    }
    Ok(())
}

struct Cell<'a> {
    kind: &'a str,
    is_ordered: bool,
    handler: &'a str,
    group: &'a str,
    topic: &'a str,
}

impl Cell<'_> {
    fn start(&self, client: &Client, meter: &Arc<Meter>) -> Result<()> {
        let Self { group, topic, .. } = *self;
        macro_rules! spawn {
            ($builder:expr) => {{
                let builder = $builder;
                let builder = if self.is_ordered { builder.ordered() } else { builder };
                let builder = match self.handler {
                    row::MORE_BYTES => builder.max_buffered_bytes(LARGE_BYTES),
                    row::MORE_MESSAGES => {
                        builder.max_buffered_bytes(LARGE_BYTES).max_buffered(LARGE_MESSAGES)
                    }
                    _ => builder,
                };
                self.spawn(&builder.build()?, Arc::clone(meter))
            }};
        }
        match self.kind {
            "Group" => spawn!(
                client
                    .group_consumer(group)
                    .subscribe(topic, MessageFilter::All)
                    .start(QueuePosition::Earliest)
            ),
            "Pull" => spawn!(client.pull_consumer(group, topic).start(QueuePosition::Earliest)),
            "Pop" => spawn!(client.pop_consumer(group, topic).start(StartPosition::Earliest)),
            kind => Err(format!("unknown consumer `{kind}`").into()),
        }
    }

    fn spawn(&self, consumer: &impl MessageConsumer, meter: Arc<Meter>) -> Result<()> {
        let concurrency = NonZeroUsize::try_from(CONSUMER_LOAD.in_flight)?;
        let has_failures = self.handler == row::FAILING;
        // The run goes on without its handle.
        drop(match self.handler {
            row::ORDERED_BATCHES => consumer.spawn_batches(concurrency, BATCH, BATCH_WAIT, move |batch| {
                Arc::clone(&meter).handle_in_order(batch, yield_now())
            }),
            row::SLOW_BATCHES => consumer.spawn_batches(concurrency, SLOW_BATCH, BATCH_WAIT, move |batch| {
                Arc::clone(&meter).handle_in_order(batch, sleep(SLOW_BATCH_TIME))
            }),
            row::BATCHES => consumer.spawn_batches(concurrency, BATCH, BATCH_WAIT, move |batch| {
                Arc::clone(&meter).handle(batch, false)
            }),
            _ => {
                consumer.spawn(concurrency, move |message| Arc::clone(&meter).handle([message], has_failures))
            }
        });
        Ok(())
    }
}

#[derive(Default)]
struct Meter {
    handled: AtomicU64,
    /// From the send to the handler, for the messages of this lap that have the time of their send.
    delays_us: Mutex<Vec<i64>>,
    next_offsets: Mutex<HashMap<MessageQueue, i64>>,
}

/// The handled messages, the clock and the processor time.
type Reading = (u64, Instant, u64);

impl Meter {
    async fn handle(self: Arc<Self>, batch: impl AsRef<[ReceivedMessage]>, has_failures: bool) -> Result<()> {
        let batch = batch.as_ref();
        for sent in batch.iter().filter_map(|message| messages::sent_us(message.body())) {
            let delay = messages::now_us()? - sent;
            self.delays_us.lock().expect("no handler panics").push(delay);
        }
        yield_now().await;
        self.handled.fetch_add(batch.len() as u64, Relaxed);
        if has_failures && batch[0].queue_offset() % FAILING == 0 { Err("no stock".into()) } else { Ok(()) }
    }

    async fn handle_in_order(
        self: Arc<Self>,
        batch: Vec<ReceivedMessage>,
        work: impl Future<Output = ()>,
    ) -> Result<()> {
        work.await;
        // An ordered batch has the messages of one queue.
        self.count_in_order(batch[0].queue(), batch.iter().map(ReceivedMessage::queue_offset));
        Ok(())
    }

    /// Counts the offsets that continue `queue`, so a lost or overtaken message leaves the total short.
    fn count_in_order(&self, queue: &MessageQueue, offsets: impl IntoIterator<Item = i64>) {
        let mut next_offsets = self.next_offsets.lock().expect("no handler panics");
        let next = next_offsets.entry(queue.clone()).or_default();
        let first = *next;
        for offset in offsets {
            if offset == *next {
                *next += 1;
            } else if offset > *next {
                // The total alone would not tell a gap from a slow run.
                eprintln!("bench: {queue:?} has delivered offset {offset} before {next}");
                break;
            }
        }
        self.handled.fetch_add(next.abs_diff(first), Relaxed);
    }

    fn wait(&self, messages: u64, limit: Duration) {
        let began = Instant::now();
        while self.handled.load(Relaxed) < messages && began.elapsed() < limit {
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn reading(&self) -> Reading {
        (self.handled.load(Relaxed), Instant::now(), cpu_ns())
    }

    /// Measures the time since `last`, which it replaces.
    fn lap(&self, last: &mut Reading) -> Measurement {
        let (handled, at, cpu) = mem::replace(last, self.reading());
        let mut delays = mem::take(&mut *self.delays_us.lock().expect("no handler panics"));
        delays.sort_unstable();
        Measurement {
            requests: last.0 - handled,
            wall_ns: (last.1 - at).as_nanos() as u64,
            cpu_ns: last.2 - cpu,
            p90_ns: delays.get(delays.len() * 9 / 10).map(|micros| micros.unsigned_abs() * 1_000),
            ..Measurement::default()
        }
    }
}

const SLOW_BATCH: NonZeroUsize = NonZeroUsize::new(100).expect("not zero");
const SLOW_BATCH_TIME: Duration = Duration::from_millis(20);
const LARGE_BYTES: usize = 64 << 20;
const LARGE_MESSAGES: usize = 32_768;
/// One message in this many fails.
const FAILING: i64 = 50;
/// A POP consumer waits this long for the requests that brokers hold. Its group is not used again.
const SHUTDOWN_TIME: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_that_continue_their_queue_count() {
        for (case, broker, offsets, total) in [
            ("in order", "a", [2, 3], 4),
            ("another queue", "b", [0, 1], 4),
            ("repeated", "a", [1, 2], 3),
            ("overtaken", "a", [3, 2], 2),
            ("lost", "a", [3, 4], 2),
        ] {
            let meter = Meter::default();
            meter.count_in_order(&MessageQueue::new("Topic", "a", 0), [0, 1]);
            meter.count_in_order(&MessageQueue::new("Topic", broker, 0), offsets);
            assert_eq!(meter.handled.load(Relaxed), total, "{case}");
        }
    }
}
