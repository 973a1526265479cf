//! Running one offset operation on many queues concurrently, under one time limit.
//!
//! Workers take each broker's queues one at a time. A slow read stops counting against the concurrency, and
//! queues that got no response in an earlier call are read last, so that no queue starves the others.
//!
//! A broker that handles a group's first two commits to a topic concurrently keeps only one. The first commit
//! for each topic and broker is therefore sent alone.

use std::{
    num::NonZeroUsize,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rocketmq_transport::Peer;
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
pub(super) struct CallLimits {
    pub(super) time: TimeLimit,
    /// The number of reads at each broker at the same time.
    pub(super) concurrency: NonZeroUsize,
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
        let fan_out =
            Arc::new(FanOut { reader, queues, brokers: brokers.into_iter().map(Mutex::new).collect() });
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
        let turn = self.reader.client.reads.next_turn();
        for (index, broker) in self.brokers.iter().enumerate() {
            let mut broker = broker.lock();
            let reads = &self.reader.client.reads;
            broker.arrange(turn.wrapping_mul(concurrency), |peer, index| {
                reads.is_read(peer, &self.reader.caller, &self.queues[index])
            });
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
        let (peer, index) = self.next(0)?;
        let read = tokio::spawn(boxed(async move { self.reader.run(peer, &self.queues[index]).await }));
        joined(AbortOnDropHandle::new(read).await)
    }

    /// Reads queues of a broker until none is left, the deadline passes, or a read turns out slow.
    async fn work(self: Arc<Self>, broker: usize, progress: mpsc::UnboundedSender<Progress>) {
        while let Some((peer, index)) = self.next(broker) {
            let mut read = pin!(self.reader.run(peer, &self.queues[index]));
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
            let _ = progress.send(Progress::Ended(index, outcome));
            if is_slow {
                return;
            }
        }
    }

    fn next(&self, broker: usize) -> Option<(Peer, usize)> {
        if self.reader.is_over() {
            return None;
        }
        let mut broker = self.brokers[broker].lock();
        let index = broker.pending.pop_front()?;
        Some((broker.peer.clone(), index))
    }
}

/// How long a read counts against its call's concurrency. After that, another worker starts, so that slow
/// queues do not starve the rest.
const SLOW: Duration = Duration::from_millis(250);
/// A consumer's maximum number of concurrent commits per broker, not counting slow ones.
const CONCURRENT_COMMITS: usize = 64;
