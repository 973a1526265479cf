//! Where the tasks that request a topic's messages wait for other members, and how the status and the log
//! show that.
//!
//! No task passes before the consumer has looked at the other members. After that, their [`Claims`] count:
//!
//! | the consumer | while there are claims |
//! |---|---|
//! | pulls, and filters by tags | The gate stays open. A queue stops only at a [`DisputedMessage`]. |
//! | uses POP, or filters by SQL | The gate is closed, because the consumer cannot see what it would skip. |

use std::{
    mem,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rocketmq_transport::Excerpt;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use super::{
    claims::{Claim, Claims, reason},
    requests::FORWARD_TIME,
};
use crate::{
    consumer::{
        error::ReceiveError,
        status::monitor::{SourceMonitor, TopicMonitor},
    },
    message::queue::MessageQueue,
    protocol::admin::reading::{Conflict, ReadMethod, Reading},
};

/// The gate of one topic of a consumer.
#[derive(Debug)]
pub(crate) struct Gate {
    pub(crate) reading: Reading,
    /// Whether another member can make the consumer wait. Saves most consumers the lock of `state`.
    pub(crate) may_wait: bool,
    /// Whether a claim stops the whole topic.
    closes: bool,
    pub(super) monitor: TopicMonitor,
    /// Notified when a task begins to wait.
    pub(super) awaited: Notify,
    /// When a task first waited for the decision.
    began: OnceLock<Instant>,
    state: watch::Sender<GateState>,
}

#[derive(Debug, Default)]
struct GateState {
    /// False while the consumer is starting, and has not looked at the other members yet.
    is_decided: bool,
    /// Whether a broker has waited in vain for a member's answer.
    has_frozen_member: bool,
    claims: Option<Arc<Claims>>,
    /// Grows whenever another member is seen to pull.
    pulls_seen: u64,
    /// The messages in front of which queues wait.
    disputed: Vec<Arc<DisputedMessage>>,
    /// Whether the status says that the consumer waits.
    is_waiting: bool,
}

/// A message that the consumer would skip, and another member wants.
#[derive(Debug)]
pub(crate) struct DisputedMessage {
    pub(crate) queue: MessageQueue,
    pub(crate) offset: i64,
    pub(crate) tag: Option<String>,
}

/// Lists a message as disputed, until it is dropped.
struct Dispute<'a>(&'a Gate, Arc<DisputedMessage>);

/// Called by the tasks that request messages.
impl Gate {
    pub(crate) fn new(reading: Reading, monitor: TopicMonitor) -> Self {
        let may_wait = reading.may_wait();
        let closes = !matches!(reading.method, ReadMethod::Pull(_)) || reading.tags().is_none();
        let state = watch::Sender::new(GateState { is_decided: !may_wait, ..GateState::default() });
        Self { reading, may_wait, closes, monitor, awaited: Notify::new(), began: OnceLock::new(), state }
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        !self.may_wait || self.is_open_in(&self.state.borrow())
    }

    /// The claims on the topic, if one of them concerns `queue`.
    #[inline]
    pub(crate) fn claims_on(&self, queue: &MessageQueue) -> Option<Arc<Claims>> {
        let claims = self.may_wait.then(|| self.state.borrow().claims.clone())??;
        claims.all.iter().any(|claim| claim.concerns(queue)).then_some(claims)
    }

    pub(crate) fn has_claims(&self) -> bool {
        self.state.borrow().claims.is_some()
    }

    /// A number that changes whenever the consumer has waited for a member that pulls.
    pub(crate) fn pulls_seen(&self) -> u64 {
        self.state.borrow().pulls_seen
    }

    /// Waits until the consumer has looked at the other members. It has no time limit. Cancel safe.
    pub(crate) async fn decided(&self) {
        self.began.get_or_init(Instant::now);
        self.awaited.notify_one();
        self.until(|state| state.is_decided).await;
    }

    /// Waits until the gate is open. While it is closed, `source` counts as idle. Cancel safe.
    pub(crate) async fn pass(&self, source: &SourceMonitor) {
        let deadline = *self.began.get_or_init(Instant::now) + MAX_UNDECIDED;
        if timeout_at(deadline, self.decided()).await.is_err() {
            if self.state.borrow().has_frozen_member {
                // The broker does forward questions, so allow for a second frozen member.
                _ = timeout_at(deadline + FORWARD_TIME, self.decided()).await;
            }
            // The questions go on, and may still find a claim.
            self.set_decided();
        }
        source.paused_until(self.until(|state| self.is_open_in(state))).await;
    }

    /// Waits until no other member wants `message`. Meanwhile `source` counts as idle. Cancel safe.
    pub(crate) async fn wait_at(&self, message: DisputedMessage, source: &SourceMonitor) {
        let dispute = Dispute(self, Arc::new(message));
        self.update(|state| {
            state.disputed.push(Arc::clone(&dispute.1));
            false
        });
        self.awaited.notify_one();
        source.paused_until(self.until(|state| state.claim_on(&dispute.1).is_none())).await;
    }

    fn is_open_in(&self, state: &GateState) -> bool {
        state.is_decided && !(self.closes && state.claims.is_some())
    }

    async fn until(&self, is_reached: impl Fn(&GateState) -> bool) {
        drop(self.state.subscribe().wait_for(is_reached).await);
    }
}

/// Called by the task that watches the other members.
impl Gate {
    pub(super) fn is_decided(&self) -> bool {
        self.state.borrow().is_decided
    }

    /// Whether the topic or one of its queues waits for another member.
    pub(super) fn is_waiting(&self) -> bool {
        self.state.borrow().is_waiting
    }

    pub(super) fn set_decided(&self) {
        self.state.send_if_modified(|state| !mem::replace(&mut state.is_decided, true));
    }

    pub(super) fn record_frozen_member(&self) {
        self.state.send_if_modified(|state| !mem::replace(&mut state.has_frozen_member, true));
    }

    /// Replaces the claims. While the consumer waits, the log says why once a minute.
    pub(super) fn set_claims(&self, claims: Vec<Claim>) {
        self.update(|state| {
            if state.claims.as_ref().map_or(&[][..], |known| &known.all) == claims {
                return false;
            }
            state.pulls_seen += u64::from(claims.iter().any(|it| matches!(it.conflict, Conflict::Pulls(_))));
            // No further member could change the decision to close.
            state.is_decided |= self.closes && !claims.is_empty();
            state.claims = Claims::new(&self.reading, claims).map(Arc::new);
            true
        });
    }

    /// Applies `change`, which returns whether to wake the waiting tasks. Then reports whether the consumer
    /// waits.
    fn update(&self, change: impl FnOnce(&mut GateState) -> bool) {
        let (mut cause, mut was_waiting) = (None, false);
        self.state.send_if_modified(|state| {
            let wakes = change(state);
            cause = self.cause_of_wait(state);
            was_waiting = mem::replace(&mut state.is_waiting, cause.is_some());
            if was_waiting || state.is_waiting {
                // Under the lock, so that an older cause cannot replace a newer one.
                self.monitor.set_conflict(cause.as_ref().map(|(claim, reason)| {
                    ReceiveError::MemberConflict {
                        topic: Arc::clone(&self.monitor.settings.topic),
                        member: claim.member.as_str().into(),
                        reason: reason.as_str().into(),
                    }
                }));
            }
            wakes
        });
        let settings = &self.monitor.settings;
        match cause {
            Some((claim, reason)) => self.log_wait(&claim, &reason),
            None if was_waiting => {
                tracing::info!(group = %settings.group, topic = %settings.topic, "a consumer no longer waits");
            }
            None => {}
        }
    }

    /// The claim for which the consumer waits, and the reason in words.
    fn cause_of_wait(&self, state: &GateState) -> Option<(Claim, String)> {
        let reason = |claim: &Claim| reason(&self.reading, &claim.reading, claim.conflict);
        if self.closes {
            let claim = state.claims.as_ref()?.all.iter().max_by_key(|claim| claim.conflict)?;
            return Some((claim.clone(), reason(claim)));
        }
        let (claim, message) = state.disputed.iter().find_map(|it| Some((state.claim_on(it)?, it)))?;
        let DisputedMessage { queue, offset, .. } = &**message;
        Some((claim.clone(), format!("{}, so {queue} waits at offset {offset}", reason(claim))))
    }

    fn log_wait(&self, claim: &Claim, reason: &str) {
        let settings = &self.monitor.settings;
        let (group, topic) = (&settings.group, &settings.topic);
        let is_mutual = claim.reading.conflict(&self.reading).is_some();
        if !settings.log.is_due(&format!("conflict {is_mutual} {group} {topic}")) {
            return;
        }
        let member = Excerpt::text(&claim.member);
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
}

impl GateState {
    fn claim_on(&self, message: &DisputedMessage) -> Option<&Claim> {
        self.claims.as_ref()?.on_message(&message.queue, message.tag.as_deref())
    }
}

impl Drop for Dispute<'_> {
    fn drop(&mut self) {
        self.0.update(|state| {
            state.disputed.retain(|message| !Arc::ptr_eq(message, &self.1));
            false
        });
    }
}

/// How long a start waits for servers or members that do not respond. It covers one frozen member.
const MAX_UNDECIDED: Duration = FORWARD_TIME.saturating_add(Duration::from_secs(2));
