//! The senders. Without a fault, each kind makes about five calls a second for each broker.

use std::{
    mem,
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{BatchLimits, Message, Producer, SendError, SendOptions};
use tokio::time::{Instant, sleep};

use super::{Fault, Schedule, Senders};
use crate::support::{group_brokers::MESSAGE, network::lock};

/// A finished call.
pub(super) struct Call {
    /// The numbers of its messages.
    pub(super) messages: Range<usize>,
    pub(super) key: usize,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) error: Option<String>,
}

impl Call {
    /// The broker and the queue of its key.
    pub(super) fn queue(&self) -> (&'static str, u32) {
        [("a", 0), ("a", 1), ("b", 0), ("b", 1)][self.key % 4]
    }
}

pub(super) struct Load {
    schedule: Schedule,
    producer: Producer,
    next_number: AtomicUsize,
    is_stopped: AtomicBool,
    calls: Mutex<Vec<Call>>,
}

impl Load {
    pub(super) fn start(schedule: Schedule, producer: &Producer) -> Arc<Self> {
        let load = Arc::new(Self {
            schedule,
            producer: producer.clone(),
            next_number: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
            calls: Mutex::default(),
        });
        let senders = if schedule.senders == Senders::Loop { 1 } else { CALLS_PER_PACE };
        for sender in 0..senders {
            tokio::spawn(Arc::clone(&load).run(PACE * sender / senders));
        }
        load
    }

    /// Submits a message for each queue, with keys that the load does not use.
    pub(super) async fn submit_new_keys(&self) -> Result<(), SendError> {
        for key in NEW_KEYS {
            self.producer.submit(message(key, key)).await?.await?;
        }
        Ok(())
    }

    /// Stops the senders, and returns the calls that have finished within another timeout.
    pub(super) async fn stop(&self) -> Vec<Call> {
        self.is_stopped.store(true, Relaxed);
        sleep(self.schedule.timeout).await;
        mem::take(&mut lock(&self.calls))
    }

    async fn run(self: Arc<Self>, delay: Duration) {
        sleep(delay).await;
        while !self.is_stopped.load(Relaxed) {
            match self.schedule.senders {
                Senders::Workers | Senders::Lists => self.call().await,
                Senders::Tasks => {
                    let load = Arc::clone(&self);
                    tokio::spawn(async move { load.call().await });
                }
                Senders::Loop => {
                    for _ in 0..CALLS_PER_PACE {
                        self.call().await;
                    }
                }
            }
            sleep(PACE).await;
        }
    }

    /// Makes the next call. It returns when its sender may go on.
    async fn call(self: &Arc<Self>) {
        let Schedule { fault, senders, has_few_keys, .. } = self.schedule;
        let number = self.next_number.fetch_add(1, Relaxed);
        let key = if has_few_keys { number % 8 } else { number };
        let is_transaction = fault == Fault::LostCommitResponses;
        let count = if senders == Senders::Lists && !is_transaction { LIST } else { 1 };
        let messages = number * LIST..number * LIST + count;
        let list = Vec::from_iter(messages.clone().map(|number| message(key, number)));
        let (load, began, first) = (Arc::clone(self), Instant::now(), list[0].clone());
        let end =
            move |error| lock(&load.calls).push(Call { messages, key, began, ended: Instant::now(), error });
        let producer = &self.producer;
        match senders {
            _ if is_transaction => match producer.begin_transaction(first, SendOptions::default()).await {
                Ok(transaction) => end(failure(transaction.commit().await)),
                Err(error) => end(Some(error.to_string())),
            },
            Senders::Lists => {
                let sent = producer.send_batches(&list, BatchLimits::default(), SendOptions::default()).await;
                end(failure(
                    sent.and_then(|parts| parts.into_iter().try_for_each(|part| part.result.map(drop))),
                ));
            }
            Senders::Workers => end(failure(producer.send(first).await)),
            Senders::Tasks if number % 8 < 4 => end(failure(producer.send(first).await)),
            Senders::Tasks | Senders::Loop => {
                let submitted = producer.submit(first).await;
                tokio::spawn(async move { end(failure(async { submitted?.await }.await)) });
            }
        }
    }
}

fn message(key: usize, number: usize) -> Message {
    let message = Message::new("orders", "body").with_sharding_key(key.to_string()).expect("a valid key");
    message.with_property(MESSAGE, number.to_string()).expect("a valid property")
}

fn failure<T>(result: Result<T, impl ToString>) -> Option<String> {
    result.err().map(|error| error.to_string())
}

/// The pause of each sender between two calls, or two bursts.
pub(super) const PACE: Duration = Duration::from_millis(1_600);
const CALLS_PER_PACE: u32 = 16;
/// The number of messages in a list.
const LIST: usize = 4;
const NEW_KEYS: Range<usize> = 1_000_000..1_000_004;
