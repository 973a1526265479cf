//! [`GroupConsumer`] as an application would use it, behind the commands of [`process`](super::process).

use std::{
    collections::HashMap,
    io, mem,
    num::NonZeroUsize,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use rocketmq_bench_client::cpu_ns;
use rocketmq_client::{
    Client, ConsumerReport, GroupConsumer, GroupConsumerBuilder, MessageFilter, QueuePosition, ReceiveError,
    ReceivedMessage,
};
use serde_json::{Value, json};
use tokio::{
    runtime::Builder,
    sync::SetOnce,
    task::{JoinHandle, yield_now},
    time::{sleep, timeout},
};

use super::{LIMIT, process::Delivery};
use crate::{Measurement, Result, loads::CONSUMER_LOAD};

/// Executes commands until standard input ends.
pub(crate) fn serve(namesrv: String) -> Result<()> {
    let runtime = Builder::new_multi_thread().worker_threads(CONSUMER_LOAD.workers).enable_all().build()?;
    let mut members =
        Members { namesrv, start: Instant::now(), joined: Vec::new(), deliveries: Arc::default() };
    for line in io::stdin().lines() {
        println!("{}", runtime.block_on(members.execute(&line?))?);
    }
    Ok(())
}

struct Members {
    namesrv: String,
    start: Instant,
    joined: Vec<Member>,
    deliveries: Arc<Mutex<Vec<Delivery>>>,
}

impl Members {
    async fn execute(&mut self, command: &str) -> Result<Value> {
        Ok(match Vec::from_iter(command.split(' '))[..] {
            ["concurrent", group, topic, concurrency, messages] => {
                json!(concurrent(self.builder(group, topic)?, concurrency.parse()?, messages.parse()?).await?)
            }
            ["ordered", group, topic, concurrency, messages] => {
                json!(ordered(self.builder(group, topic)?, concurrency.parse()?, messages.parse()?).await?)
            }
            ["join", group, topic, concurrency] => {
                self.join(self.builder(group, topic)?, concurrency.parse()?)?.into()
            }
            ["leave"] => self.joined.pop().ok_or("no member")?.leave().await?.into(),
            ["deliveries"] => json!(mem::take(&mut *self.deliveries.lock().expect("no handler panics"))),
            _ => return Err(format!("unknown command `{command}`").into()),
        })
    }

    /// Each member has a client of its own, and so its own connections.
    fn builder(&self, group: &str, topic: &str) -> Result<GroupConsumerBuilder> {
        let client = Client::builder().namesrv(&self.namesrv).build()?;
        Ok(client.group_consumer(group).subscribe(topic, MessageFilter::All).start(QueuePosition::Earliest))
    }

    fn join(&mut self, builder: GroupConsumerBuilder, concurrency: NonZeroUsize) -> Result<()> {
        let (member, start, deliveries) = (self.joined.len(), self.start, Arc::clone(&self.deliveries));
        self.joined.push(Member::start(builder, concurrency, deliveries, move |deliveries, message| {
            let (queue, offset) = (message.queue().id(), message.queue_offset());
            let mut deliveries = deliveries.lock().expect("no handler panics");
            deliveries.push((member, queue, offset, start.elapsed().as_nanos() as u64));
            sleep(HANDLER_TIME)
        })?);
        Ok(())
    }
}

async fn concurrent(
    builder: GroupConsumerBuilder,
    concurrency: NonZeroUsize,
    messages: u64,
) -> Result<Measurement> {
    let meter = Arc::new(Meter { messages, ..Meter::default() });
    let handler = |meter: Arc<Meter>, _| async move {
        yield_now().await;
        meter.count();
    };
    meter.measure(Member::start(builder, concurrency, Arc::clone(&meter), handler)?).await
}

async fn ordered(
    builder: GroupConsumerBuilder,
    concurrency: NonZeroUsize,
    messages: u64,
) -> Result<Measurement> {
    let meter = Arc::new(Meter { messages, ..Meter::default() });
    let handler = |meter: Arc<Meter>, message| async move {
        meter.check_order(&message);
        sleep(HANDLER_TIME).await;
        // Fails if a later message of the key has started meanwhile.
        meter.check_order(&message);
        meter.count();
    };
    meter.measure(Member::start(builder.ordered_by_key(), concurrency, Arc::clone(&meter), handler)?).await
}

struct Member {
    consumer: GroupConsumer,
    run: JoinHandle<Result<ConsumerReport, ReceiveError>>,
}

impl Member {
    fn start<S: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        builder: GroupConsumerBuilder,
        concurrency: NonZeroUsize,
        state: Arc<S>,
        handler: impl Fn(Arc<S>, ReceivedMessage) -> F + Send + Sync + 'static,
    ) -> Result<Self> {
        let consumer = builder.build()?;
        let process = move |message| {
            let handled = handler(Arc::clone(&state), message);
            async {
                handled.await;
                io::Result::Ok(())
            }
        };
        let running = consumer.clone();
        Ok(Self { consumer, run: tokio::spawn(async move { running.run(concurrency, process).await }) })
    }

    async fn leave(self) -> Result<()> {
        let report = self.consumer.shutdown(LIMIT).await;
        self.run.await??;
        if report.left { Ok(()) } else { Err(format!("a member has not left: {report:?}").into()) }
    }
}

/// Reads the clock and the processor time at the first and the last of `messages`.
#[derive(Default)]
struct Meter {
    messages: u64,
    handled: AtomicU64,
    first: SetOnce<(Instant, u64)>,
    last: SetOnce<(Instant, u64)>,
    /// The latest offset of each key.
    offsets: Mutex<HashMap<Option<String>, i64>>,
    overtaken: AtomicU64,
}

impl Meter {
    fn count(&self) {
        let number = self.handled.fetch_add(1, Ordering::Relaxed) + 1;
        if number == 1 || number == self.messages {
            let reading = if number == 1 { &self.first } else { &self.last };
            reading.set((Instant::now(), cpu_ns())).expect("each number occurs once");
        }
    }

    fn check_order(&self, message: &ReceivedMessage) {
        let (key, offset) = (message.property("__SHARDINGKEY").map(str::to_owned), message.queue_offset());
        if self.offsets.lock().expect("no handler panics").insert(key, offset) > Some(offset) {
            self.overtaken.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn measure(&self, member: Member) -> Result<Measurement> {
        let last = timeout(LIMIT, self.last.wait()).await;
        member.leave().await?;
        let &(end, cpu) =
            last.map_err(|_| format!("only {:?} of {} messages arrived", self.handled, self.messages))?;
        let &(start, cpu_before) = self.first.wait().await;
        if self.overtaken.load(Ordering::Relaxed) > 0 {
            return Err("the messages of a key ran out of order".into());
        }
        Ok(Measurement {
            requests: self.messages - 1,
            wall_ns: (end - start).as_nanos() as u64,
            cpu_ns: cpu - cpu_before,
            ..Measurement::default()
        })
    }
}

const HANDLER_TIME: Duration = Duration::from_millis(10);
