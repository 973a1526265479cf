//! Running one offset operation on many queues concurrently, under one time limit.
//!
//! Workers take each broker's queues one at a time. A slow read stops counting against the concurrency, and
//! queues that got no response in an earlier call are read last, so that no queue starves the others.
//!
//! If a call has many queues of a topic at a broker, it also asks for a list of all their offsets. The
//! workers do not wait for that list, so nothing is lost if it fails. It only takes the queues that they have
//! not begun.
//!
//! A broker that handles a group's first two commits to a topic concurrently keeps only one. The first commit
//! for each topic and broker is therefore sent alone.

use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rocketmq_transport::{Peer, RequestDeadline};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    brokers::{Servers, find_brokers},
    error::{OffsetError, OffsetStage},
    operation::OffsetOperation,
    order::{BrokerQueues, DistinctQueues},
    read::{CommittedTopics, QueueOutcome, QueueReader},
};
use crate::{
    address::AnnouncedAddress,
    cluster::{
        brokers::{address_check::OptionalAddressCheck, read_limits::Reader},
        requests::topic_offsets::MAX_SINGLE_READS,
        time_limit::TimeLimit,
    },
    core::ClientCore,
    message::queue::MessageQueue,
    runtime::{
        futures::{BoxFuture, boxed},
        sync::Mutex,
        tasks::joined,
    },
};

/// The limits of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallLimits {
    pub(super) time: TimeLimit,
    /// Whether the timeout restarts for a broker whenever it returns an offset.
    pub(crate) restarts: bool,
    /// The number of reads at each broker at the same time.
    pub(crate) concurrency: NonZeroUsize,
    pub(super) servers: Servers,
}

/// The outcomes of one call, in the order of its queues.
#[derive(Debug)]
pub(super) struct Outcomes {
    pub(super) queues: Vec<(MessageQueue, QueueOutcome)>,
    /// The time that the lookup of the routes took.
    pub(super) route: Duration,
    pub(super) elapsed: Duration,
    /// An announced broker address that is probably unreachable from this network, for the error message.
    pub(super) announced: Option<AnnouncedAddress>,
}

/// Runs `operation` on `queues`. Returns when every queue has an outcome, or at the time limit.
///
/// If the future is dropped, requests that were not started are withdrawn.
pub(super) fn run(
    client: &Arc<ClientCore>,
    caller: Reader,
    committed: CommittedTopics,
    address_check: OptionalAddressCheck,
    limits: CallLimits,
    operation: OffsetOperation,
    queues: DistinctQueues,
) -> BoxFuture<'_, Outcomes> {
    boxed(async move {
        client.ensure_running();
        let began = Instant::now();
        let DistinctQueues { queues, indexes } = queues;
        let mut outcomes: Vec<Option<QueueOutcome>> =
            queues.iter().map(|queue| operation.check(queue).err().map(Err)).collect();
        let servers = Servers { replicas: limits.servers.replicas && operation.is_read(), ..limits.servers };
        let brokers = find_brokers(&client.routes, &queues, servers, limits.time, &mut outcomes).await;
        let route = began.elapsed();
        // Time spent waiting for the name server must not count as the broker's silence.
        let since = if limits.time == TimeLimit::Silence { began + route } else { began };
        let reader = QueueReader {
            client: Arc::clone(client),
            caller,
            operation,
            limit: limits.time,
            since,
            announced: OnceLock::new(),
            committed,
            address_check,
        };
        let concurrency =
            if reader.is_commit_of_consumer() { CONCURRENT_COMMITS } else { limits.concurrency.get() };
        let brokers = brokers.into_iter().map(Mutex::new).collect();
        let fan_out = Arc::new(FanOut { reader, queues, brokers, restarts: limits.restarts });
        fan_out.run(concurrency, &mut outcomes).await;
        let not_started = || Err(OffsetError::DeadlineExpired(OffsetStage::NotStarted));
        let outcome = |index: usize| {
            (fan_out.queues[index].clone(), outcomes[index].clone().unwrap_or_else(not_started))
        };
        Outcomes {
            queues: indexes.into_iter().map(outcome).collect(),
            route,
            elapsed: began.elapsed(),
            announced: fan_out.reader.announced.get().cloned(),
        }
    })
}

/// The reads of one call. Workers take the queues of a broker one after the other.
#[derive(Debug)]
struct FanOut {
    reader: QueueReader,
    queues: Vec<MessageQueue>,
    brokers: Vec<Mutex<BrokerQueues>>,
    restarts: bool,
}

/// A worker's report to the call that spawned it.
enum Progress {
    Ended(usize, QueueOutcome),
    /// A worker's read on this broker is slow, so a replacement worker is needed.
    Slow(usize),
}

impl FanOut {
    /// Runs up to `concurrency` workers for each broker, not counting workers that are stuck in a slow read.
    async fn run(self: &Arc<Self>, concurrency: usize, outcomes: &mut [Option<QueueOutcome>]) {
        if self.queues.len() == 1 && self.brokers.len() == 1 {
            outcomes[0] = Arc::clone(self).run_single().await;
            return;
        }
        let (progress, mut messages) = mpsc::unbounded_channel();
        let mut workers = JoinSet::new();
        // Dropped, and so abandoned, once the workers are done.
        let mut lists = JoinSet::new();
        let turn = self.reader.client.reads.next_turn();
        for (index, broker) in self.brokers.iter().enumerate() {
            let mut broker = broker.lock();
            let reads = &self.reader.client.reads;
            broker.arrange(turn.wrapping_mul(concurrency), |peer, index| {
                reads.is_read(peer, &self.reader.caller, &self.queues[index])
            });
            let topics = self.large_topics(&broker);
            if !topics.is_empty() && self.reader.may_list(&broker.peer) {
                lists.spawn(boxed(Arc::clone(self).list(index, topics, progress.clone())));
            }
            for _ in 0..concurrency.min(broker.pending.len()) {
                workers.spawn(boxed(Arc::clone(self).work(index, progress.clone())));
            }
        }
        loop {
            tokio::select! {
                biased;
                Some(message) = messages.recv() => match message {
                    Progress::Ended(index, outcome) => outcomes[index] = Some(outcome),
                    Progress::Slow(broker) => {
                        workers.spawn(boxed(Arc::clone(self).work(broker, progress.clone())));
                    }
                },
                ended = workers.join_next() => match ended {
                    Some(ended) => drop(joined(ended)),
                    None => return,
                },
            }
        }
    }

    /// The fast path for one queue, which a consumer takes for each queue that it starts. The read is spawned
    /// so that its permit is released even if the caller stops polling.
    async fn run_single(self: Arc<Self>) -> Option<QueueOutcome> {
        let (peer, index, deadline) = self.next(0)?;
        let read =
            tokio::spawn(boxed(async move { self.reader.run(peer, &self.queues[index], deadline).await }));
        joined(AbortOnDropHandle::new(read).await)
    }

    /// Reads queues of a broker until none is left, the deadline passes, or a read turns out slow.
    async fn work(self: Arc<Self>, broker: usize, progress: mpsc::UnboundedSender<Progress>) {
        while let Some((peer, index, deadline)) = self.next(broker) {
            let mut read = pin!(self.reader.run(peer, &self.queues[index], deadline));
            let in_time = tokio::select! {
                biased;
                outcome = &mut read => Some(outcome),
                () = sleep(SLOW) => None,
            };
            let is_slow = in_time.is_none();
            let outcome = match in_time {
                Some(outcome) => outcome,
                None => {
                    let _ = progress.send(Progress::Slow(broker));
                    read.await
                }
            };
            if self.restarts && outcome.is_ok() {
                self.brokers[broker].lock().answered_at = Some(Instant::now());
            }
            let _ = progress.send(Progress::Ended(index, outcome));
            if is_slow {
                return;
            }
        }
    }

    /// One queue of each topic that is worth listing at `broker`.
    fn large_topics(&self, broker: &BrokerQueues) -> Vec<MessageQueue> {
        if broker.has_static || broker.pending.len() <= MAX_SINGLE_READS {
            return Vec::new();
        }
        let mut topics = BTreeMap::new();
        for queue in broker.pending.iter().map(|index| &self.queues[*index]) {
            topics.entry(queue.topic()).or_insert((queue, 0)).1 += 1;
        }
        let large = topics.into_values().filter(|(_, count)| *count > MAX_SINGLE_READS);
        large.map(|(queue, _)| queue.clone()).collect()
    }

    /// Ends a broker's pending queues with the offsets that it lists for the topics of `samples`.
    async fn list(
        self: Arc<Self>,
        broker: usize,
        samples: Vec<MessageQueue>,
        progress: mpsc::UnboundedSender<Progress>,
    ) {
        let broker = &self.brokers[broker];
        let peer = broker.lock().peer.clone();
        for sample in &samples {
            let Some(deadline) = self.reader.deadline(broker.lock().answered_at) else { return };
            let Ok(listed) = self.reader.list(&peer, sample, deadline).await else { continue };
            // Report under the lock, because the call returns once the workers find no queue.
            broker.lock().pending.retain(|index| {
                let queue = &self.queues[*index];
                let is_listed = queue.topic() == sample.topic() && queue.broker() == sample.broker();
                let offset = listed.get(&queue.id().cast_signed()).filter(|_| is_listed);
                offset.is_none_or(|offset| progress.send(Progress::Ended(*index, Ok(*offset))).is_err())
            });
        }
    }

    fn next(&self, broker: usize) -> Option<(Peer, usize, RequestDeadline)> {
        let mut broker = self.brokers[broker].lock();
        let deadline = self.reader.deadline(broker.answered_at)?;
        let index = broker.pending.pop_front()?;
        Some((broker.peer.clone(), index, deadline))
    }
}

/// How long a read counts against its call's concurrency. After that, another worker starts, so that slow
/// queues do not starve the rest.
const SLOW: Duration = Duration::from_millis(250);
/// A consumer's maximum number of concurrent commits per broker, not counting slow ones.
const CONCURRENT_COMMITS: usize = 64;
