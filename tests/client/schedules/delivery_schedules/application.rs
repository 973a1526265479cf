//! The handler of all members, which tells the judge what it is given.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use rocketmq_client::{HandlerError, ReceivedMessage};
use tokio::{sync::watch, time::sleep};

use super::{
    judge::Judge,
    schedule::{Defect, Kind, Schedule},
};
use crate::support::{
    group_network::{Cluster, record_of},
    network::{MS, lock},
};

/// What the handler does with a message.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fate {
    /// It fails this often, and then succeeds.
    Fails(u32),
    /// It has to become a dead letter.
    Poison,
    /// Its handler does not end until it gets another fate.
    Hangs,
}

pub(super) struct Application {
    pub(super) kind: Kind,
    pub(super) defect: Option<Defect>,
    pub(super) has_batches: bool,
    cluster: Cluster,
    judge: Mutex<Judge>,
    fates: Mutex<BTreeMap<usize, Fate>>,
    /// Whether handlers wait before they do anything with their message.
    is_blocked: watch::Sender<bool>,
}

impl Application {
    pub(super) fn new(schedule: &Schedule, cluster: Cluster) -> Arc<Self> {
        let (judge, fates, is_blocked) =
            (Mutex::new(Judge::new()), Mutex::default(), watch::Sender::new(false));
        let Schedule { kind, defect, has_batches, .. } = *schedule;
        Arc::new(Self { kind, defect, has_batches, cluster, judge, fates, is_blocked })
    }

    pub(super) fn judge(&self) -> MutexGuard<'_, Judge> {
        lock(&self.judge)
    }

    pub(super) fn set_fate(&self, message: usize, fate: Fate) {
        lock(&self.fates).insert(message, fate);
    }

    pub(super) fn block(&self, is_blocked: bool) {
        self.is_blocked.send_replace(is_blocked);
    }

    pub(super) async fn unblocked(&self) {
        self.is_blocked.subscribe().wait_for(|is_blocked| !is_blocked).await.expect("the sender lives");
    }

    /// Reports a delivery, and returns the name of its message.
    pub(super) fn receive(&self, member: usize, received: &ReceivedMessage) -> usize {
        let record = record_of(received);
        let (message, mut judge) = (self.cluster.brokers().log[record].message, self.judge());
        judge.note(format!("m{member} gets {message}: {} at {}", received.queue(), received.queue_offset()));
        judge.delivered(message, record);
        message
    }

    /// Processes all of `messages`, or none if one of them fails.
    pub(super) async fn process(
        self: Arc<Self>,
        member: usize,
        messages: Vec<usize>,
    ) -> Result<(), HandlerError> {
        self.unblocked().await;
        sleep(fastrand::u32(..if fastrand::u8(..20) == 0 { 2_000 } else { 50 }) * MS).await;
        while messages.iter().any(|message| matches!(self.fate(*message), Fate::Hangs)) {
            sleep(1_000 * MS).await;
        }
        let Some((message, error)) = messages.iter().find_map(|it| Some((*it, self.failure(*it)?))) else {
            if self.defect == Some(Defect::DeadLettersOfSuccesses) {
                return Err(HandlerError::dead_letter("planted"));
            }
            messages.iter().for_each(|message| self.judge().processed(*message));
            return Ok(());
        };
        self.judge().note(format!("m{member} fails {message}"));
        self.judge().failed(message);
        if self.defect == Some(Defect::AckOfFailures) { Ok(()) } else { Err(error) }
    }

    fn fate(&self, message: usize) -> Fate {
        lock(&self.fates).get(&message).copied().unwrap_or(Fate::Fails(0))
    }

    fn failure(&self, message: usize) -> Option<HandlerError> {
        match self.fate(message) {
            Fate::Fails(0) | Fate::Hangs => None,
            Fate::Fails(times) => {
                self.set_fate(message, Fate::Fails(times - 1));
                Some("no stock".into())
            }
            // Ordered members have no limit of attempts.
            Fate::Poison if self.kind == Kind::OrderedGroup => Some(HandlerError::dead_letter("invalid")),
            Fate::Poison => Some("invalid".into()),
        }
    }
}
