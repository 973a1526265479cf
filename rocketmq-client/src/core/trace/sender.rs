//! Sending the records of a trace topic in the background.

use std::{
    collections::BTreeSet,
    mem,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::{Excerpt, Transport};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::record::TraceRecord;
use crate::{
    cluster::{routes::Routes, time_limit::TimeLimit},
    message::{
        Message, UniqueKeys,
        properties::{KEY_SEPARATOR, WAIT_FOR_STORE},
    },
    protocol::{
        operation,
        produce::send::SendRequest,
        route::{DEFAULT_TOPIC, DEFAULT_TOPIC_QUEUES},
    },
    runtime::{
        futures::{BoxFuture, boxed},
        sync::Mutex,
        system::unix_time,
        tasks::{BackgroundTasks, RestartableTask},
    },
};

/// Sends records to a trace topic in the background, batching several into each message.
///
/// It never delays the operations that it records. Up to [`MAX_WAITING`] records are queued. Further records,
/// and those that cannot be sent, are dropped, counted and logged.
#[derive(Debug)]
pub(crate) struct MessageTrace {
    topic: Arc<str>,
    transport: Transport,
    routes: Routes,
    tasks: BackgroundTasks,
    task: RestartableTask,
    keys: UniqueKeys,
    waiting: Mutex<Vec<TraceRecord>>,
    /// Notified when the queue becomes non-empty.
    arrived: Notify,
    /// Notified when enough records are queued to fill a message.
    is_full: Notify,
    dropped: AtomicU64,
    /// Why the latest records were not sent, until that is logged.
    error: Mutex<Option<String>>,
    /// Held while records are sent.
    sending: tokio::sync::Mutex<()>,
}

impl MessageTrace {
    pub(crate) fn new(
        topic: Arc<str>,
        transport: Transport,
        routes: Routes,
        tasks: BackgroundTasks,
        keys: UniqueKeys,
    ) -> Self {
        Self {
            topic,
            transport,
            routes,
            tasks,
            task: RestartableTask::default(),
            keys,
            waiting: Mutex::default(),
            arrived: Notify::new(),
            is_full: Notify::new(),
            dropped: AtomicU64::new(0),
            error: Mutex::default(),
            sending: tokio::sync::Mutex::default(),
        }
    }

    /// Whether operations on `topic` are recorded.
    pub(crate) fn includes(&self, topic: &str) -> bool {
        *topic != *self.topic
    }

    /// Adds a record.
    pub(crate) fn add(self: &Arc<Self>, record: impl Into<TraceRecord>) {
        let record = record.into();
        let mut waiting = self.waiting.lock();
        if waiting.len() >= MAX_WAITING {
            drop(waiting);
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        waiting.push(record);
        let count = waiting.len();
        drop(waiting);
        match count {
            1 => self.arrived.notify_one(),
            MAX_RECORDS => self.is_full.notify_one(),
            _ => {}
        }
        self.tasks.ensure_running(&self.task, || Arc::clone(self).run());
    }

    async fn run(self: Arc<Self>) {
        let mut next_log = Instant::now();
        loop {
            if self.waiting.lock().is_empty() && self.dropped.load(Relaxed) == 0 {
                self.arrived.notified().await;
            }
            // Linger, so that more records can join the batch.
            let _ = timeout(MAX_DELAY, self.is_full.notified()).await;
            let sending = self.sending.lock().await;
            let is_sent = self.send_waiting().await;
            if Instant::now() >= next_log && self.log_dropped() {
                next_log = Instant::now() + PAUSE;
            }
            drop(sending);
            // Only back off after a failed send. Pausing after an overflow would cause another overflow.
            if !is_sent {
                sleep(PAUSE).await;
            }
        }
    }

    /// Sends the records that wait, and logs how many were dropped.
    pub(crate) fn flush(&self) -> BoxFuture<'_, ()> {
        boxed(async move {
            let _sending = self.sending.lock().await;
            self.send_waiting().await;
            self.log_dropped();
        })
    }

    /// Returns whether all waiting records were sent. After a failure it drops the rest, since it would
    /// probably fail as well.
    fn send_waiting(&self) -> BoxFuture<'_, bool> {
        boxed(async move {
            let mut waiting = mem::take(&mut *self.waiting.lock());
            // Count the records as dropped until they are sent, so that the count is right if this future is
            // cancelled.
            self.dropped.fetch_add(waiting.len() as u64, Relaxed);
            while !waiting.is_empty() {
                let rest = waiting.split_off(count_of_next(&waiting));
                let records = mem::replace(&mut waiting, rest);
                let count = records.len() as u64;
                if let Err(error) = self.send(records).await {
                    *self.error.lock() = Some(error);
                    return false;
                }
                self.dropped.fetch_sub(count, Relaxed);
            }
            true
        })
    }

    /// Logs the number of records that were dropped. Returns whether there are any.
    fn log_dropped(&self) -> bool {
        let dropped = self.dropped.swap(0, Relaxed);
        if dropped > 0 {
            let error = self.error.lock().take();
            tracing::warn!(
                event = "traces_dropped",
                dropped,
                topic = &*self.topic,
                error = error.map(tracing::field::display),
                "message traces were dropped"
            );
        }
        dropped > 0
    }

    /// Sends `records` in one message. The error is the text of the last failure.
    async fn send(&self, records: Vec<TraceRecord>) -> Result<(), String> {
        let body: String = records.iter().map(|record| record.text.as_str()).collect();
        let keys: BTreeSet<_> = records.into_iter().flat_map(|record| record.keys).collect();
        let message = Message::new(Arc::clone(&self.topic), body).with_keys(keys);
        let deadline = TimeLimit::Silence.begin();
        message.check(usize::MAX).map_err(|error| error.to_string())?;
        let properties =
            message.encode_properties(&self.keys.next(Instant::now())).unwrap_or_default() + WAIT_FOR_STORE;
        let mut failure = String::new();
        for _ in 0..MAX_ATTEMPTS {
            let route = self.routes.publish(&self.topic, deadline).await;
            let route = route.map_err(|error| error.into_route_error(&self.topic).to_string())?;
            let (index, queue_id) = route.at(route.take_turn());
            let broker = &route.brokers()[index];
            let born = unix_time();
            let request = SendRequest {
                group: GROUP.into(),
                topic: self.routes.namespace().qualify(message.topic()),
                default_topic: DEFAULT_TOPIC.into(),
                default_topic_queue_nums: DEFAULT_TOPIC_QUEUES.cast_signed(),
                queue_id: queue_id.cast_signed(),
                sys_flag: 0,
                born_timestamp: i64::try_from(born.as_millis()).unwrap_or(i64::MAX),
                flag: 0,
                properties: properties.as_str().into(),
                reconsume_times: 0,
                batch: false,
                broker: (&**broker.name()).into(),
            };
            let body = message.body().clone();
            let options = TimeLimit::Silence.apply(deadline.into());
            match operation::call(&self.transport, &broker.master, &request, body, options).await {
                Ok(_) => return Ok(()),
                Err(error) => failure = format!("{}: {error}", Excerpt::name(broker.name())),
            }
            if deadline.is_expired(Instant::now()) {
                break;
            }
        }
        Err(failure)
    }
}

impl Drop for MessageTrace {
    fn drop(&mut self) {
        self.dropped.fetch_add(self.waiting.lock().len() as u64, Relaxed);
        self.log_dropped();
    }
}

/// The number of records that the next message takes, at least one.
fn count_of_next(waiting: &[TraceRecord]) -> usize {
    let mut bytes = 0;
    let mut key_bytes = 0;
    let fits = |record: &&TraceRecord| {
        bytes += record.text.len();
        key_bytes += record.keys.iter().map(|key| key.len() + KEY_SEPARATOR.len()).sum::<usize>();
        bytes <= MAX_BYTES && key_bytes <= MAX_KEY_BYTES
    };
    waiting.iter().take(MAX_RECORDS).take_while(fits).count().max(1)
}

/// The producer group of the messages with traces (`TraceConstants.GROUP_NAME_PREFIX`).
const GROUP: &str = "_INNER_TRACE_PRODUCER";
/// The queue's capacity, the same as in Java.
const MAX_WAITING: usize = 2_048;
/// The maximum number of records in a message.
const MAX_RECORDS: usize = 100;
/// The maximum size of the records in a message in bytes.
const MAX_BYTES: usize = 128_000;
/// The maximum size of their keys in bytes, which are a property of the message.
const MAX_KEY_BYTES: usize = 30_000;
/// How long a record lingers, so that several records share one message.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// The pause after a failed send, and between two log lines.
const PAUSE: Duration = Duration::from_secs(5);
/// The maximum number of send attempts per trace message.
const MAX_ATTEMPTS: usize = 3;
