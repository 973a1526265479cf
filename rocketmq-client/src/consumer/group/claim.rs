//! A queue in the share of a member that it has not taken yet.

use std::{collections::HashSet, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{lease::LOCK_LIFE, member::Member, topic::GroupTopic};
use crate::{
    consumer::{error::ReceiveError, long_poll::report_failure, monitor::SourceMonitor},
    message::queue::MessageQueue,
};

pub(super) struct Claim {
    pub(super) queue: MessageQueue,
    pub(super) topic: Arc<GroupTopic>,
    since: Instant,
    pub(super) next_attempt: Instant,
    /// `Some` once the lock was refused: the departed members whose fence has been removed.
    pub(super) broken: Option<HashSet<String>>,
    monitor: SourceMonitor,
}

impl Claim {
    pub(super) fn new(queue: MessageQueue, topic: Arc<GroupTopic>) -> Self {
        let (monitor, now) = (topic.fetcher.monitor.source(queue.shared_broker()), Instant::now());
        Self { queue, topic, since: now, next_attempt: now, broken: None, monitor }
    }

    /// Records that another member has the lock, or that the request has failed with `error`. Returns whether the queue is taken all the same.
    pub(super) fn not_locked(&mut self, member: &Member, error: Option<&ReceiveError>) -> bool {
        let (settings, waited) = (&member.settings, self.since.elapsed());
        self.postpone();
        match error {
            Some(error)
                if !settings.needs_locks()
                    && (error.is_permanent() || matches!(error, ReceiveError::NoMaster { .. })) =>
            {
                return true;
            }
            Some(error) => report_failure(error.clone(), &self.monitor, &member.window),
            None => {
                self.broken.get_or_insert_default();
                self.monitor.locked_out();
            }
        }
        // The holder of a fence learns of the change, finishes and commits. If no member could be the holder, it is dead.
        let has_siblings = member.state().siblings.values().any(Option::is_none);
        let (limit, effect) = match (settings.needs_locks(), has_siblings) {
            (true, _) => (LOCK_LIFE + MARGIN, "the members may have different strategies"),
            (false, true) => (settings.rebalance_interval + settings.handover_timeout + MARGIN, TAKEN),
            (false, false) => (settings.rebalance_interval + MARGIN / 4, TAKEN),
        };
        if waited >= limit && error.is_none() && member.client.log.is_due(&format!("claim {}", member.group))
        {
            let (group, queue) = (&member.group, &self.queue);
            tracing::warn!(%group, %queue, waited_ms = waited.as_millis(), "another member has not released a queue: {effect}");
        }
        waited >= limit && !settings.needs_locks()
    }

    /// Most hand-overs are short, and brokers log each refusal.
    pub(super) fn postpone(&mut self) {
        self.next_attempt = Instant::now()
            + (self.since.elapsed() / 4).clamp(Duration::from_millis(20), Duration::from_secs(1));
    }
}

const TAKEN: &str = "it is taken, and messages may be repeated";
const MARGIN: Duration = Duration::from_secs(2);
