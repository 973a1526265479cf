//! The consumers, as an application would use them: `run` with a handler that awaits.

use std::{
    mem,
    num::NonZeroUsize,
    process,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTimeError},
};

use rocketmq_bench_client::{LoadCaller, announce_first_response, measure};
use rocketmq_client::{
    Client, ConsumerReport, MessageFilter, QueuePosition, ReceiveError, ReceivedMessage, StartPosition,
};
use tokio::{
    sync::Notify,
    task::{JoinHandle, yield_now},
    time::sleep,
};

use super::Kind;
use crate::{
    ClientOptions, Measurement, Result,
    loads::{BATCH, BATCH_WAIT},
    messages::{self, TIMED_TOPIC},
    wire::TOPIC,
};

/// Measures a consumer of a new group, from its first message on.
pub(super) async fn run(kind: Kind, options: &ClientOptions) -> Result<Measurement> {
    run_in(&new_client(options)?, kind, options, || ()).await
}

/// The same in a given client. Calls `on_period` when the warm-up begins, and when the measured part does.
pub(super) async fn run_in(
    client: &Client,
    kind: Kind,
    options: &ClientOptions,
    mut on_period: impl FnMut(),
) -> Result<Measurement> {
    // The handlers use it until the process ends.
    let receipts = &*Box::leak(Box::new(Receipts { start_us: messages::now_us()?, ..Receipts::default() }));
    let mut running = start(client, kind, options, receipts)?;
    tokio::select! {
        ended = &mut running => return Err(format!("the consumer has ended: {ended:?}").into()),
        () = receipts.first.notified() => announce_first_response(),
    }
    let (count, mut times) = (|| receipts.count.load(Ordering::Relaxed), Vec::new());
    let measurement = measure(options, None, count, |time| {
        on_period();
        messages::wait_while_backlog_lasts(options, time, count);
        times = mem::take(&mut *receipts.times.lock().expect("no handler panics"));
    })?;
    if running.is_finished() {
        return Err(format!("the consumer has ended: {:?}", running.await).into());
    }
    Ok(measurement.with_times(times))
}

pub(super) fn new_client(options: &ClientOptions) -> Result<Client> {
    Ok(Client::builder().namesrv(&options.server.to_string()).build()?)
}

/// The name of a group that is new.
pub(super) fn new_group() -> String {
    format!("bench-consumers-{}", process::id())
}

fn start(
    client: &Client,
    kind: Kind,
    options: &ClientOptions,
    receipts: &'static Receipts,
) -> Result<JoinHandle<Result<ConsumerReport, ReceiveError>>> {
    let topic =
        if options.rate.is_some() { options.timed_topic.as_deref().unwrap_or(TIMED_TOPIC) } else { TOPIC };
    let filter = options.tag.as_deref().map_or(MessageFilter::All, |tag| MessageFilter::tags([tag]));
    let handlers = NonZeroUsize::try_from(options.load.in_flight)?;
    let work = Work::of(options);
    let process = move |message: ReceivedMessage| async move {
        work.perform().await;
        receipts.add(message.body())
    };
    Ok(match kind {
        Kind::PopConsumer => {
            let consumer = client.pop_consumer(new_group(), topic).filter(filter);
            let consumer = consumer.start(StartPosition::Earliest).build()?;
            tokio::spawn(async move { consumer.run(handlers, process).await })
        }
        Kind::PullConsumer => {
            let consumer = client.pull_consumer(new_group(), topic).filter(filter);
            let consumer = consumer.start(QueuePosition::Earliest).build()?;
            tokio::spawn(async move { consumer.run(handlers, process).await })
        }
        _ => {
            let member = client.group_consumer(new_group()).subscribe(topic, filter);
            let member = if kind == Kind::GroupOnePull { member.max_pulls_per_queue(1) } else { member };
            let member = member.start(QueuePosition::Earliest).build()?;
            if kind == Kind::GroupBatches {
                let process = move |batch: Vec<ReceivedMessage>| async move {
                    work.perform().await;
                    batch.iter().try_for_each(|message| receipts.add(message.body()))
                };
                tokio::spawn(async move { member.run_batches(handlers, BATCH, BATCH_WAIT, process).await })
            } else {
                tokio::spawn(async move { member.run(handlers, process).await })
            }
        }
    })
}

/// What a handler awaits.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Yield,
    Wait(Duration),
}

impl Work {
    pub(super) fn of(options: &ClientOptions) -> Self {
        options.handler_ms.map_or(Self::Yield, |millis| Self::Wait(Duration::from_millis(millis)))
    }

    async fn perform(self) {
        match self {
            Self::Yield => yield_now().await,
            // In a box, so that the timer does not enlarge the future of a handler that only yields.
            Self::Wait(time) => Box::pin(sleep(time)).await,
        }
    }
}

impl LoadCaller for Work {
    async fn call(&mut self) -> Result<()> {
        self.perform().await;
        Ok(())
    }
}

/// The handled messages, and the times from send to receipt of those that have the time when they were sent.
#[derive(Default)]
struct Receipts {
    start_us: i64,
    count: AtomicU64,
    first: Notify,
    times: Mutex<Vec<u64>>,
}

impl Receipts {
    /// A message that was sent before the start of this process does not count.
    fn add(&self, body: &[u8]) -> Result<(), SystemTimeError> {
        if let Some(sent) = messages::sent_us(body) {
            if sent < self.start_us {
                return Ok(());
            }
            let nanos = (messages::now_us()? - sent).max(0) as u64 * 1_000;
            self.times.lock().expect("no handler panics").push(nanos);
        }
        if self.count.fetch_add(1, Ordering::Relaxed) == 0 {
            self.first.notify_one();
        }
        Ok(())
    }
}
