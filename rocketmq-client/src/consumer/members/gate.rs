//! Whether a consumer may request the messages of a topic. The survey decides, and the tasks that request
//! messages wait here.

use std::time::Duration;

use rocketmq_transport::Excerpt;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{
    consumer::{
        error::ReceiveError,
        status::monitor::{SourceMonitor, TopicMonitor},
    },
    protocol::admin::reading::{Conflict, Reading},
};

/// The gate of one topic of a consumer.
#[derive(Debug)]
pub(crate) struct Gate {
    pub(crate) reading: Reading,
    /// Saves most consumers the lock of `state`.
    pub(super) may_close: bool,
    pub(super) monitor: TopicMonitor,
    /// Notified when a task begins to wait.
    pub(super) awaited: Notify,
    state: watch::Sender<GateState>,
}

#[derive(Clone, Copy, Debug)]
struct GateState {
    access: Access,
    /// Grows whenever another member is seen to pull.
    pulls_seen: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// The consumer is starting, and has not asked the other members yet.
    Undecided,
    Open,
    Closed,
}

impl Gate {
    pub(crate) fn new(reading: Reading, monitor: TopicMonitor) -> Self {
        let may_close = reading.may_wait();
        let access = if may_close { Access::Undecided } else { Access::Open };
        let state = watch::Sender::new(GateState { access, pulls_seen: 0 });
        Self { reading, may_close, monitor, awaited: Notify::new(), state }
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        !self.may_close || self.access() == Access::Open
    }

    /// A number that changes whenever the consumer has waited for a member that pulls.
    pub(crate) fn pulls_seen(&self) -> u64 {
        self.state.borrow().pulls_seen
    }

    /// Waits until the gate is open. While it is closed, `source` counts as idle. Cancel safe.
    pub(crate) async fn pass(&self, source: &SourceMonitor) {
        self.awaited.notify_one();
        let mut state = self.state.subscribe();
        if timeout(MAX_UNDECIDED, state.wait_for(|state| state.access != Access::Undecided)).await.is_err() {
            // The survey goes on, and may still close the gate.
            self.state.send_modify(|state| {
                if state.access == Access::Undecided {
                    state.access = Access::Open;
                }
            });
        }
        source.paused_until(async { drop(state.wait_for(|state| state.access == Access::Open).await) }).await;
    }

    pub(super) fn access(&self) -> Access {
        self.state.borrow().access
    }

    pub(super) fn open(&self) {
        let before = self.access();
        if before == Access::Closed {
            let settings = &self.monitor.settings;
            tracing::info!(group = %settings.group, topic = %settings.topic, "a consumer no longer waits");
            self.monitor.set_conflict(None);
        }
        if before != Access::Open {
            self.state.send_modify(|state| state.access = Access::Open);
        }
    }

    /// Closes the gate for the `member` that reads as `other`. The status says why, and so does the log, once
    /// a minute.
    pub(super) fn close(&self, member: &str, other: &Reading, conflict: Conflict) {
        self.state.send_modify(|state| {
            state.access = Access::Closed;
            state.pulls_seen += u64::from(matches!(conflict, Conflict::Pulls(_)));
        });
        let settings = &self.monitor.settings;
        let (group, topic) = (&settings.group, &settings.topic);
        let reason = reason(&self.reading, other, conflict);
        let is_mutual = other.conflict(&self.reading).is_some();
        if settings.log.is_due(&format!("conflict {is_mutual} {group} {topic}")) {
            let member = Excerpt::text(member);
            if is_mutual {
                tracing::error!(
                    event = "members_exclude_each_other", %group, %topic, %member, reason,
                    "a consumer reads nothing, because it and another member would take each other's messages"
                );
            } else {
                tracing::warn!(
                    event = "consumer_waits_for_member", %group, %topic, %member, reason,
                    "a consumer waits, because it would take messages from another member"
                );
            }
        }
        let (topic, member, reason) = (topic.clone(), member.into(), reason.into());
        self.monitor.set_conflict(Some(ReceiveError::MemberConflict { topic, member, reason }));
    }
}

/// Says why the consumer that reads as `own` waits for the member that reads as `other`.
pub(super) fn reason(own: &Reading, other: &Reading, conflict: Conflict) -> String {
    match conflict {
        Conflict::Filter => format!(
            "its filter `{}` selects messages that `{}` would skip for the whole group",
            Excerpt::text(if other.expression.is_empty() { "*" } else { &other.expression }),
            Excerpt::text(&own.expression)
        ),
        Conflict::Pulls(_) => "it pulls the topic, and POP can skip pulled messages".into(),
    }
}

/// How long a start waits for servers or members that do not respond. It covers two silent members.
const MAX_UNDECIDED: Duration = Duration::from_secs(12);
