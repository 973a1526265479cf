//! Consumers on several threads, while other threads pause, resume, seek and change limits. The simulation
//! has one thread, and cannot find such races. Everything that is asserted here holds at any speed.

use std::{
    collections::BTreeSet,
    num::NonZeroU32,
    ops::Range,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use rocketmq_client::{
    Client, EmbeddedBroker, GroupConsumer, HandlerError, Message, MessageQueue, PopConsumer, Producer,
    PullConsumer, QueuePosition, ReceivedMessage, RunHandle, SendOptions,
};
use tokio::time::{sleep, timeout};

use super::vocabulary::{Kind, Settings, count};
use crate::support::{
    network::{MS, lock},
    values::MINUTE,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: tests/run has it"]
async fn other_threads_break_no_order_lose_no_message_and_block_no_shutdown() {
    for (is_ordered, batch) in [(true, Some(32)), (true, None), (false, Some(32)), (false, None)] {
        let case = Case { is_ordered, batch };
        case.run::<PopConsumer>(|_, _, _| {}).await;
        case.run::<GroupConsumer>(|member, queue, to| drop(member.seek([queue], to))).await;
        case.run::<PullConsumer>(|consumer, queue, to| consumer.seek([queue], to)).await;
    }
}

#[derive(Clone, Copy, Debug)]
struct Case {
    is_ordered: bool,
    /// The size of a handler's batches. `None` for single messages.
    batch: Option<usize>,
}

/// What the handlers have done so far.
#[derive(Default)]
struct Ledger {
    queues: [Progress; QUEUES as usize],
    violations: Vec<String>,
}

#[derive(Default)]
struct Progress {
    /// All messages before this offset were handled.
    next: i64,
    /// The handled messages after `next`.
    ahead: BTreeSet<i64>,
    /// Whether an ordered handler is running.
    is_busy: bool,
}

impl Case {
    async fn run<C: Kind>(self, seek: fn(&C, MessageQueue, QueuePosition)) {
        let name = format!("{} {self:?}", std::any::type_name::<C>());
        let broker = EmbeddedBroker::builder().topic("orders", QUEUES).max_retained_messages(usize::MAX);
        let broker = broker.start().await.expect("a free port");
        let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
        let producer = client.producer("shop").timeout(MINUTE).build().expect("valid settings");
        let queues = client.offsets().timeout(MINUTE).queues("orders").await.expect("a route");
        let consumer = C::of(&client, Settings { is_ordered: self.is_ordered, ..Settings::default() });
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let run = self.spawn(&consumer, &ledger);
        let _threads = disturb(&consumer, &queues, &ledger, seek);

        let each = if self.batch.is_some() { 256 } else { 32 };
        let (began, mut sent) = (Instant::now(), 0);
        while began.elapsed() < CASE_TIME {
            send(&producer, &queues, sent..sent + each).await;
            sent += each;
            let handled = async {
                while lock(&ledger).queues.iter().any(|queue| queue.next < sent) {
                    sleep(5 * MS).await;
                }
            };
            let is_handled = timeout(2 * MINUTE, handled).await.is_ok();
            let ledger = lock(&ledger);
            assert_eq!(ledger.violations.first(), None, "{name}");
            assert!(is_handled, "{name}: {:?} of {sent}", ledger.queues.each_ref().map(|queue| queue.next));
        }
        // The shutdown meets a backlog, and the other threads.
        send(&producer, &queues, sent..sent + each).await;
        let ended = async {
            consumer.shutdown(10 * MINUTE).await;
            run.await.expect("no permanent error");
        };
        assert!(timeout(2 * MINUTE, ended).await.is_ok(), "{name}: the shutdown does not end");
        assert_eq!(lock(&ledger).violations.first(), None, "{name}");
    }

    fn spawn(self, consumer: &impl Kind, ledger: &Arc<Mutex<Ledger>>) -> RunHandle {
        let ledger = Arc::clone(ledger);
        let handle = move |batch: Vec<ReceivedMessage>| {
            let ledger = Arc::clone(&ledger);
            async move {
                if self.is_ordered {
                    lock(&ledger).begin_in_order(&batch);
                }
                sleep(2 * MS).await;
                lock(&ledger).finish(&batch);
                Ok::<_, HandlerError>(())
            }
        };
        match self.batch {
            Some(max) => consumer.spawn_batches(count(8), count(max), MS, handle),
            None => consumer.spawn(count(8), move |message| handle(vec![message])),
        }
    }
}

impl Ledger {
    /// A seek may repeat messages, but no handler may run beside another one of its queue, or leave a gap.
    fn begin_in_order(&mut self, batch: &[ReceivedMessage]) {
        let (queue, first) = (batch[0].queue(), batch[0].queue_offset());
        let Progress { next, is_busy, .. } = &mut self.queues[queue.id() as usize];
        let is_consecutive =
            batch.iter().zip(first..).all(|(it, at)| it.queue() == queue && it.queue_offset() == at);
        if *is_busy || first > *next || !is_consecutive {
            let offsets = Vec::from_iter(batch.iter().map(ReceivedMessage::queue_offset));
            self.violations.push(format!("{queue}: {offsets:?} at {next}, busy: {is_busy}"));
        }
        *is_busy = true;
    }

    fn finish(&mut self, batch: &[ReceivedMessage]) {
        for message in batch {
            // A message that POP has returned comes back from the retry topic, with another queue and offset.
            let (queue, offset) =
                str::from_utf8(message.body()).ok().and_then(|it| it.split_once(' ')).expect("a place");
            let progress = &mut self.queues[queue.parse::<usize>().expect("a queue")];
            progress.is_busy = false;
            progress.ahead.extend(offset.parse::<i64>().ok().filter(|offset| *offset >= progress.next));
            while progress.ahead.remove(&progress.next) {
                progress.next += 1;
            }
        }
    }
}

/// Starts the other threads. They end when the result is dropped.
fn disturb<C: Kind>(
    consumer: &C,
    queues: &[MessageQueue],
    ledger: &Arc<Mutex<Ledger>>,
    seek: fn(&C, MessageQueue, QueuePosition),
) -> Arc<()> {
    type Step<C> = Box<dyn Fn(&C, &mut fastrand::Rng) + Send>;
    let running = Arc::new(());
    let repeat = |seed, step: Step<C>| {
        let (consumer, running) = (consumer.clone(), Arc::downgrade(&running));
        thread::spawn(move || {
            let mut rng = fastrand::Rng::with_seed(seed);
            while running.strong_count() > 0 {
                step(&consumer, &mut rng);
                thread::sleep(Duration::from_micros(rng.u64(..8_000)));
            }
        });
    };
    repeat(
        1,
        Box::new(|consumer, rng| {
            consumer.pause_all();
            thread::sleep(Duration::from_micros(rng.u64(..3_000)));
            consumer.resume_all();
        }),
    );
    repeat(
        2,
        Box::new(|consumer, rng| {
            consumer.set_concurrency(count(rng.usize(2..=12)));
            consumer.set_max_rate(NonZeroU32::new(rng.u32(..2) * 100_000));
        }),
    );
    let (queues, ledger) = (queues.to_vec(), Arc::clone(ledger));
    repeat(
        3,
        Box::new(move |consumer, rng| {
            let queue = &queues[rng.usize(..queues.len())];
            // Never past an unhandled message, so every message must still arrive.
            let offset = (lock(&ledger).queues[queue.id() as usize].next - rng.i64(0..3)).max(0);
            seek(consumer, queue.clone(), QueuePosition::Offset(offset));
            thread::sleep(20 * MS);
        }),
    );
    running
}

/// Sends the messages at `offsets` to every queue. Each body names its queue and offset.
async fn send(producer: &Producer, queues: &[MessageQueue], offsets: Range<i64>) {
    for queue in queues {
        let messages =
            offsets.clone().map(|offset| Message::new("orders", format!("{} {offset}", queue.id())));
        let mut options = SendOptions::default();
        options.queue = Some(queue.clone());
        producer.send_batch(&Vec::from_iter(messages), options).await.expect("a running broker");
    }
}

const QUEUES: u32 = 16;
/// There are twelve cases.
const CASE_TIME: Duration = Duration::from_millis(4_500);
