//! A queue in the share of a member that it has not taken yet.

use std::{collections::HashSet, time::Duration};

use tokio::time::Instant;

use crate::{
    cluster::optional::is_unserved,
    consumer::{
        error::ReceiveError, fetch::buffer::LOCK_LIFE, group::member::Member, long_poll::report_failure,
        status::monitor::SourceMonitor,
    },
    message::queue::MessageQueue,
};

pub(in crate::consumer::group) struct PendingQueue {
    pub(super) queue: MessageQueue,
    /// The index of its topic.
    pub(super) topic: usize,
    since: Instant,
    /// When each member has the route by which the queue is in this share. Until then another one may keep the queue.
    agreed_at: Instant,
    /// How long the broker has taken to answer the requests for its lock.
    in_requests: Duration,
    /// How long the previous owner may need for the reads before its last commit.
    for_reads: Duration,
    pub(super) next_attempt: Instant,
    /// `Some` once the lock was refused: the departed members whose advisory lock has been removed.
    pub(super) broken: Option<HashSet<String>>,
    monitor: SourceMonitor,
}

impl PendingQueue {
    pub(in crate::consumer::group) fn new(member: &Member, queue: MessageQueue, topic: usize) -> Self {
        let monitor = member.fetcher.topics[topic].monitor.source(queue.shared_broker());
        let now = Instant::now();
        Self {
            queue,
            topic,
            since: now,
            agreed_at: now,
            in_requests: Duration::ZERO,
            for_reads: Duration::ZERO,
            next_attempt: now,
            broken: None,
            monitor,
        }
    }

    /// Records when the queues of the topic have last changed. No broker announces that, so the other members only see it at their next lookup.
    pub(in crate::consumer::group) fn after_route_change(mut self, at: Option<Instant>) -> Self {
        self.agreed_at = at.map_or(self.since, |at| self.since.max(at + ROUTE_LAG));
        self
    }

    /// Records a response about its lock after `round_trip`. This member would read the offsets of its share there in so many `rounds`.
    pub(super) fn answered(&mut self, round_trip: Duration, rounds: usize) {
        self.in_requests += round_trip;
        // The previous owner can have twice the share, and may read it twice: for a regular commit, and for the last one.
        self.for_reads = round_trip.mul_f64(4.0 * rounds as f64);
    }

    /// Records that another member has the lock, or that the request has failed with `error`. Returns whether the queue is taken all the same.
    pub(super) fn not_locked(&mut self, member: &Member, error: Option<&ReceiveError>) -> bool {
        let settings = &member.settings;
        // A broker that is slow for this member is slow for the previous owner, too, who needs several requests to release the queue.
        let waited = self.since.elapsed().saturating_sub(self.in_requests + self.for_reads);
        self.postpone();
        match error {
            // The broker grants no advisory locks, so there is no release to wait for.
            Some(error)
                if !member.needs_locks()
                    && (error.is_permanent() || matches!(error, ReceiveError::NoMaster { .. })) =>
            {
                return true;
            }
            // The previous owner may have the advisory lock. The member waits until that owner must have finished, and the broker is not failing.
            Some(ReceiveError::Unavailable { error, .. }) if !member.needs_locks() && is_unserved(error) => {
                self.monitor.locked_out();
            }
            Some(error) => report_failure(error.clone(), &self.monitor, &member.fetcher.window),
            None => {
                self.broken.get_or_insert_default();
                self.monitor.locked_out();
            }
        }
        // The holder of an advisory lock learns of the change, finishes and commits. If no listed member could be the holder, the holder is dead.
        let has_siblings = member.state().siblings.values().any(Option::is_none);
        let route_lag = if self.broken.is_some() { self.agreed_at - self.since } else { Duration::ZERO };
        let (limit, effect) = match (member.needs_locks(), has_siblings) {
            (true, _) => (
                LOCK_LIFE + MARGIN,
                "it may still finish messages, or the members may have different strategies",
            ),
            (false, true) => {
                (route_lag + settings.rebalance_interval + settings.handover_timeout + MARGIN, TAKEN)
            }
            (false, false) => (settings.rebalance_interval + MARGIN / 4, TAKEN),
        };
        if waited >= limit && error.is_none() && member.client.log.is_due(&format!("claim {}", member.group))
        {
            tracing::warn!(group = %member.group, queue = %self.queue, waited_ms = self.since.elapsed().as_millis(), "another member has not released a queue: {effect}");
        }
        waited >= limit && !member.needs_locks()
    }

    /// Records that the route has no address at which the queue could be read.
    pub(super) fn lacks_server(&mut self) {
        self.monitor.absent(self.since.elapsed());
        self.postpone();
    }

    /// Whether the lock was refused, and that of the member with this id has not been removed since.
    pub(super) fn may_be_held_by(&self, id: &str) -> bool {
        self.broken.as_ref().is_some_and(|broken| !broken.contains(id))
    }

    /// Sets the time of the next attempt. The pause begins short, as most hand-overs are, and grows because brokers log each refusal.
    fn postpone(&mut self) {
        self.next_attempt = Instant::now()
            + (self.since.elapsed() / 4).clamp(Duration::from_millis(20), Duration::from_secs(1));
    }
}

const TAKEN: &str = "it is taken, and messages may be repeated";
const MARGIN: Duration = Duration::from_secs(2);
/// How long a member may take to see a new route: its regular lookups are up to 33 s apart.
const ROUTE_LAG: Duration = Duration::from_secs(35);
