//! The steps in which the application controls its running consumers.

use rocketmq_client::QueuePosition;
use rocketmq_tests::any_consumer::AnyConsumer;
use tokio::time::sleep;

use super::Simulation;
use crate::{
    schedules::delivery_schedules::{
        consumers,
        judge::{Violation, bounds},
        limits::Limits,
    },
    support::values::MINUTE,
};

impl Simulation<'_> {
    /// Applies `limits` to one process. This is not an incident, so it excuses neither duplicates nor slow
    /// hand-overs.
    pub(super) fn limit(&mut self, limits: Limits) {
        for topic in self.schedule.groups().iter().flat_map(|group| group.topics) {
            self.application.judge().allow_backlog(topic, limits.time);
        }
        let process = self.any_process();
        for (consumer, handler) in process.consumers.clone().into_iter().zip(process.handlers.clone()) {
            consumers::limit(&consumer, &handler, Some(limits));
            self.heal_after(limits.time, move || consumers::limit(&consumer, &handler, None));
        }
    }

    pub(super) async fn seek_to_first(&mut self) {
        self.settle_ownership().await;
        let queue = self.any_queue();
        self.moved_back(&queue, 0, MINUTE);
        let records = self.cluster.brokers().queue(&queue).records.clone();
        records.into_iter().for_each(|message| self.application.judge().expect_replay(message));
        for consumer in self.processes.iter().flat_map(|process| &process.consumers) {
            if let AnyConsumer::Group(member) = consumer
                && member.seek([queue.clone()], QueuePosition::Offset(0)).is_empty()
                && let Err(error) = member.commit().await.into_complete()
            {
                self.application.judge().report(Violation::NoProgress, error.to_string());
            }
        }
        // Wait until the seek no longer excuses duplicates.
        sleep(MINUTE + bounds::GRACE_PERIOD).await;
    }
}
