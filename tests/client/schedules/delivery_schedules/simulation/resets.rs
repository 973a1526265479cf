//! The steps in which an operator resets the group's offset in one queue.

use std::time::Duration;

use rocketmq_client::MessageQueue;
use tokio::time::sleep;

use super::Simulation;
use crate::{
    schedules::delivery_schedules::{
        application::Fate,
        consumers::SMALL_BUFFER,
        judge::{Cause, Place},
        schedule::{Defect, Kind, QueueState, Reset},
    },
    support::{network::MS, values::SECOND},
};

/// The time allowed for a reset to take effect. A pending long poll accounts for up to 15 s of it.
const GRACE: Duration = Duration::from_secs(20);

impl Simulation<'_> {
    /// Resets one queue, keeping its owner and the membership stable until the grace period ends. Any client
    /// would lose a reset that is pushed while the queue has no owner, or to an owner that crashes before
    /// committing.
    pub(super) async fn reset(&mut self, Reset { state, is_forward, is_pushed }: Reset) {
        self.settle_ownership().await;
        if self.has_failed() {
            return;
        }
        let name = self.any_queue();
        let settled = self.with_queue(&name, |queue| queue.records.len());
        let backlog = self.enter(state, &name).await;
        let (first, records) = self.with_queue(&name, |queue| (queue.first, queue.records.clone()));
        let offset = if is_forward && !backlog.is_empty() {
            records.len() - 3
        } else {
            settled.saturating_sub(self.rng.usize(1..10)).max(first)
        };
        let (passed, replayed) = records.split_at(offset);
        let passed = &passed[settled.min(offset)..];
        passed.iter().for_each(|message| self.application.judge().excuse(*message));
        replayed.iter().for_each(|message| self.application.judge().expect_replay(*message));
        self.moved_back(&name, offset, GRACE);
        self.move_group(&name, offset, is_pushed);
        if state == QueueState::Stopped {
            self.join();
        }
        sleep(GRACE).await;
        self.application.judge().forbid_passed(passed);
        // Give a member that is wrongly still stuck time to retry its message, which exposes it.
        sleep(3 * SECOND).await;
        self.release(&name, &backlog);
        self.settle().await;
    }

    /// Moves a group of a service back to its first message since the last audit, whatever its processes are
    /// doing.
    pub(super) fn rewind(&mut self, topic: &str) {
        let name = self.rng.choice(self.queues_of(topic)).expect("the topic has queues");
        let records = self.with_queue(&name, |queue| queue.records.clone());
        let offset = records.partition_point(|record| *record < self.period.first_record);
        for record in &records[offset..] {
            let message = self.cluster.brokers().log[*record].message;
            self.application.judge().expect_replay(message);
        }
        self.moved_back(&name, offset, GRACE);
        self.move_group(&name, offset, false);
    }

    /// Tells the invariant checker that a queue's messages from `offset` onwards may be redelivered, starting
    /// within `time`.
    pub(super) fn moved_back(&self, name: &MessageQueue, offset: usize, time: Duration) {
        self.cluster.brokers().reopen(name, offset..usize::MAX);
        self.incident(Cause::Operator, Place::queue(name), time);
    }

    /// Brings a queue into `state`. Returns the messages that were stored for that.
    async fn enter(&mut self, state: QueueState, name: &MessageQueue) -> Vec<usize> {
        match state {
            QueueState::Idle => return Vec::new(),
            QueueState::HandedOver => {
                self.restart_group().await;
                sleep(4 * SECOND).await;
                return Vec::new();
            }
            QueueState::Stopped => self.stop_group().await,
            QueueState::Paused if self.schedule.kind != Kind::Pop => {
                self.processes.iter().for_each(|process| process.consumers[0].set_paused(name, true));
            }
            QueueState::Paused | QueueState::Full => self.application.block(true),
            QueueState::Busy | QueueState::Stuck => {}
        }
        let backlog = self.store(name, 2 * SMALL_BUFFER);
        if state == QueueState::Stuck {
            self.application.set_fate(backlog[0], Fate::Fails(u32::MAX));
        }
        sleep(self.rng.u32(..if state == QueueState::Busy { 200 } else { 8_000 }) * MS).await;
        backlog
    }

    fn release(&self, name: &MessageQueue, backlog: &[usize]) {
        self.application.judge().note("the queue is released");
        self.application.block(false);
        self.processes.iter().for_each(|process| process.consumers[0].set_paused(name, false));
        backlog.iter().for_each(|message| self.application.set_fate(*message, Fate::Fails(0)));
    }

    /// Applies a reset at the broker. Resets are never pushed to pull consumers, which are not members, or to
    /// POP consumers, which version 4 lacks. For a stopped group, the operator's tool stores the offset.
    fn move_group(&self, name: &MessageQueue, offset: usize, is_pushed: bool) {
        self.application.judge().note(format!("{name} is reset to {offset}"));
        let mut brokers = self.cluster.brokers();
        match self.schedule.kind {
            _ if self.schedule.defect == Some(Defect::SwallowedReset) => {}
            Kind::Pop => brokers.store_reset(name, offset),
            _ if is_pushed && self.processes.is_empty() => brokers.queue(name).committed = Some(offset),
            Kind::Group | Kind::OrderedGroup if is_pushed => brokers.announce_reset(name, offset),
            _ => brokers.store_reset(name, offset),
        }
    }
}
