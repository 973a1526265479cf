//! The steps in which a master stops.

use std::time::Duration;

use rocketmq_client::MessageQueue;
use tokio::time::sleep;

use super::Simulation;
use crate::{
    schedules::delivery_schedules::{
        judge::{Cause, Place},
        schedule::{Election, Kind},
    },
    support::{group_brokers::Queue, values::SECOND},
};

impl Simulation<'_> {
    pub(super) fn copy_offsets(&self) {
        self.queues.iter().for_each(|queue| self.cluster.brokers().copy_offsets(queue.broker()));
    }

    /// Stops a master for `time`. It returns with its offsets, so messages from before the group's start stay
    /// forbidden.
    pub(super) fn outage(&mut self, time: Duration) {
        let (cluster, broker) = (self.cluster.clone(), self.any_queue().broker().to_owned());
        if !cluster.brokers().broker(&broker).is_master_down {
            self.incident(Cause::Outage, Place::broker(&broker), time);
            self.stop_master(&broker);
            self.heal_after(time, move || cluster.brokers().restart_master(&broker));
        }
    }

    /// Elects a fully caught-up replica in a service. The invariant checker treats this as an outage, so a
    /// consumer that keeps its queue must not redeliver anything.
    pub(super) fn fail_over(&mut self, broker: &'static str, outage: Duration) {
        self.incident(Cause::Outage, Place::broker(broker), outage);
        self.stop_master(broker);
        let cluster = self.cluster.clone();
        self.heal_after(outage, move || _ = cluster.brokers().elect(broker));
    }

    fn stop_master(&self, broker: &str) {
        self.application.judge().note(format!("the master of {broker} stops"));
        self.application.judge().forget_passed();
        self.cluster.brokers().stop_master(broker);
    }

    /// Elects a replica, after the group has run long enough to copy its commits to that replica.
    ///
    /// Only the consumer that pulled a lost message can notice that its offset was reused. So if messages are
    /// lost, a running group is reduced to one member, which stays until it has had time to notice.
    pub(super) async fn elect(&mut self, Election { lost, copies_offsets, stops_group }: Election) {
        if lost > 0 {
            self.keep_processes(1).await;
        }
        self.settle_ownership().await;
        if self.has_failed() {
            return;
        }
        let broker = self.any_queue().broker().to_owned();
        let queues = Vec::from_iter(self.queues.iter().filter(|it| it.broker() == broker).cloned());
        for name in &queues {
            self.with_queue(name, |queue| queue.replica_end = Some(queue.records.len()));
            self.store(name, lost);
        }
        sleep(self.rng.u32(..12) * SECOND).await;
        if stops_group {
            self.stop_group().await;
        }
        if copies_offsets {
            self.cluster.brokers().copy_offsets(&broker);
        }
        self.incident(Cause::Operator, Place::broker(&broker), 8 * SECOND);
        self.stop_master(&broker);
        sleep(self.rng.u32(1..8) * SECOND).await;
        let lost = self.cluster.brokers().elect(&broker);
        self.application.judge().note(format!("the replica of {broker} is elected, and lacks {lost:?}"));
        lost.into_iter().for_each(|message| self.application.judge().excuse(message));
        queues.iter().for_each(|queue| self.continue_queue(queue, stops_group));
        if stops_group {
            self.join();
        }
        // Give consumers time to notice an offset past the end of the queue, which later messages would hide.
        sleep(45 * SECOND).await;
    }

    /// Stores the first messages at the new master.
    fn continue_queue(&mut self, name: &MessageQueue, is_stopped: bool) {
        let (committed, records) = self.with_queue(name, |queue| (queue.committed, queue.records.clone()));
        let count = self.rng.usize(1..7);
        let (new, mut judge) = (self.store(name, count), self.application.judge());
        judge.note(format!("{name} has the offset {committed:?}"));
        // Without a valid offset, a consumer cannot know where the group was, and may deliver old messages.
        if committed.is_none_or(|offset| offset > records.len()) {
            self.cluster.brokers().reopen(name, 0..usize::MAX);
            records.iter().for_each(|message| judge.permit(*message));
        }
        // Messages that reuse lost offsets are skipped permanently if the queue grows to the committed offset
        // before a consumer checks it. With POP, the broker itself skips them.
        let passed = committed.unwrap_or(0).saturating_sub(records.len());
        if self.schedule.kind == Kind::Pop || (is_stopped && count >= passed) {
            new.into_iter().take(passed).for_each(|message| judge.excuse(message));
        }
    }

    pub(super) fn with_queue<T>(&self, name: &MessageQueue, read: impl FnOnce(&mut Queue) -> T) -> T {
        read(self.cluster.brokers().queue(name))
    }
}
