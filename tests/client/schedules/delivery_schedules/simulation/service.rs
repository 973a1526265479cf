//! The steps specific to a service: its load and backlogs, and the faults of its links, brokers and database.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_client::MessageQueue;
use tokio::time::{Instant, sleep};

use super::Simulation;
use crate::{
    schedules::delivery_schedules::{
        application::Fate,
        judge::{Cause, Place},
        schedule::{
            Defect,
            service::{
                BROKERS, Backlog, MAILS, ORDERS, PAYMENTS, PAYMENTS_BROKER, QUEUES, Restart, ServiceStep,
            },
        },
    },
    support::{
        group_brokers::{PullResponses, REPLY_TOPIC, SendBacks, body_of},
        network::MS,
        values::SECOND,
    },
};

/// The bytes per second of a link that no step has slowed down.
pub(super) const FULL_BANDWIDTH: u32 = 125_000_000;

impl Simulation<'_> {
    pub(super) async fn start_service(&mut self) {
        self.cluster.brokers().responses = PullResponses::Apache;
        self.cluster.brokers().delays_copies = true;
        self.cluster.fill(&MessageQueue::new(PAYMENTS, PAYMENTS_BROKER, 0), 0);
        for broker in self.schedule.brokers {
            self.cluster.fill(&MessageQueue::new(REPLY_TOPIC, *broker, 0), 0);
        }
        for (topic, brokers) in QUEUES {
            brokers.iter().for_each(|broker| _ = self.add_queue(topic, broker));
        }
        self.join();
        self.join();
        sleep(10 * SECOND).await;
        self.audit().await;
        if self.schedule.defect == Some(Defect::Polling) {
            let offsets = self.processes[0].client.offsets();
            let queues = self.queues_of(ORDERS);
            tokio::spawn(async move {
                loop {
                    drop(offsets.latest(queues.clone()).await);
                    sleep(100 * MS).await;
                }
            });
        }
    }

    pub(super) async fn apply_to_service(&mut self, step: ServiceStep) {
        match step {
            ServiceStep::Load(load) => _ = self.traffic.load.send_replace(Some(load)),
            ServiceStep::Backlog(topic, backlog) => self.store_backlog(topic, backlog),
            ServiceStep::Import(count) => {
                self.application.judge().allow_backlog(MAILS, 20 * SECOND);
                let producers = self.any_process().producers.clone().expect("a service has producers");
                producers.spawn(Arc::clone(&producers).import(count));
            }
            ServiceStep::Bandwidth(rate) => self.set_bandwidth(rate),
            ServiceStep::Upstream(rate) => {
                self.processes
                    .iter()
                    .flat_map(|process| &process.link)
                    .for_each(|link| link.set_upstream(rate));
            }
            ServiceStep::MaxMessageSize(bytes) => self.cluster.brokers().max_message_size = Some(bytes),
            ServiceStep::Throttle(time) => self.throttle(time),
            ServiceStep::Unlist(broker, time) => self.unlist(broker, time),
            ServiceStep::Failover(broker, outage) => self.fail_over(broker, outage),
            ServiceStep::Rewind(topic) => self.rewind(topic),
            ServiceStep::Partition(time) => self.partition(time),
            ServiceStep::CloseForWriting(broker, time) => self.close_for_writing(broker, time),
            ServiceStep::Restart(restart) => self.restart_broker(restart),
            ServiceStep::DatabaseFails(time) => {
                self.incident(Cause::Database, Place::ANYWHERE, time);
                self.application.fail_all(time);
            }
            ServiceStep::DatabaseHangs(time) => {
                self.incident(Cause::Database, Place::ANYWHERE, time);
                self.application.block(true);
                let application = Arc::clone(&self.application);
                self.heal_after(time, move || application.block(false));
            }
            ServiceStep::AbandonPayments => {
                for producers in self.processes[1].producers.iter().cycle().take(5) {
                    producers.abandon_payment().await;
                }
            }
            ServiceStep::Churn(topics) => self.churn(topics).await,
            ServiceStep::Audit => self.audit().await,
            ServiceStep::Census => self.come_to_rest().await,
        }
    }

    pub(super) fn set_bandwidth(&mut self, rate: u32) {
        self.bandwidth = rate;
        self.processes.iter().flat_map(|process| &process.link).for_each(|link| link.set_bandwidth(rate));
    }

    pub(super) fn queues_of(&self, topic: &str) -> Vec<MessageQueue> {
        self.queues.iter().filter(|queue| queue.topic() == topic).cloned().collect()
    }

    /// Stores a backlog, and tells the invariant checker how long one process needs for it, with a margin.
    fn store_backlog(&mut self, topic: &str, backlog: Backlog) {
        let queues = self.queues_of(topic);
        let queue = &queues[self.rng.usize(..queues.len())];
        let seconds = match backlog {
            Backlog::Slow => {
                self.store_slow(&queues, 1_200 / queues.len(), 3 * SECOND);
                240
            }
            Backlog::Long(work) => {
                self.store_slow(&queues, 2, work);
                0
            }
            Backlog::Failing => {
                self.store_failing(queue);
                10
            }
            Backlog::Hung(time) => {
                let hung = self.store(queue, 2_200)[0];
                self.cluster.brokers().log[hung].key = "hung".into();
                self.application.set_fate(hung, Fate::Takes(time));
                20
            }
            Backlog::HotKey => {
                for message in self.store(queue, 800).into_iter().step_by(2) {
                    self.cluster.brokers().log[message].key = "hot".into();
                }
                50
            }
            Backlog::Sparse => {
                for _ in 0..200 {
                    (0..99).for_each(|_| self.cluster.brokers().send(queue, "").is_finished = true);
                    self.store(queue, 1);
                }
                0
            }
            Backlog::Large => {
                for message in queues.iter().flat_map(|queue| self.store(queue, 12 / queues.len())) {
                    self.cluster.brokers().log[message].body = body_of(4 << 20);
                }
                // The consumers of a client share a connection, so each may wait for these messages.
                let transfer = (48 << 20) * SECOND / self.bandwidth;
                QUEUES.iter().for_each(|(topic, _)| self.application.judge().allow_backlog(topic, transfer));
                10
            }
        };
        self.application.judge().allow_backlog(topic, seconds * SECOND);
    }

    fn store_slow(&self, queues: &[MessageQueue], each: usize, work: Duration) {
        for message in queues.iter().flat_map(|queue| self.store(queue, each)) {
            self.application.set_fate(message, Fate::Takes(work));
        }
    }

    fn store_failing(&mut self, queue: &MessageQueue) {
        let body = Bytes::from_iter((0..150_000).map(|_| self.rng.u8(..)));
        for message in self.store(queue, 20) {
            self.cluster.brokers().log[message].body = body.clone();
            self.application.set_fate(message, Fate::Fails(1));
        }
    }

    fn throttle(&mut self, time: Duration) {
        self.cluster.brokers().throttled_until = Some(Instant::now() + time);
        // Sends must survive shorter throttling, so that is not an incident.
        if time >= SECOND {
            BROKERS.iter().for_each(|broker| self.incident(Cause::Refusal, Place::broker(broker), time));
            self.heal_after(time, || ());
        }
    }

    fn unlist(&mut self, broker: &'static str, time: Duration) {
        self.leaves_routes(broker, time);
        let cluster = self.cluster.clone();
        cluster.brokers().broker_mut(broker).is_unlisted = true;
        self.heal_after(time, move || cluster.brokers().broker_mut(broker).is_unlisted = false);
    }

    /// Records that `broker` drops out of the routes. Members notice at different times and meanwhile
    /// rebalance over different queue sets, so any queue of the topic may lack an owner.
    fn leaves_routes(&self, broker: &str, time: Duration) {
        self.incident(Cause::Refusal, Place::broker(broker), time);
        let groups = self.schedule.groups().into_iter().filter(|group| group.kind.divides_queues());
        for queues in groups.flat_map(|group| group.topics).map(|topic| self.queues_of(topic)) {
            if queues.iter().any(|queue| queue.broker() == broker) {
                queues.iter().for_each(|queue| self.incident(Cause::Refusal, Place::queue(queue), time));
            }
        }
    }

    fn partition(&mut self, time: Duration) {
        let host = self.any_process().host.clone();
        self.incident(Cause::Network, Place::process(host.number), time);
        host.path().is_partitioned = true;
        host.cut();
        self.heal_after(time, move || host.path().is_partitioned = false);
    }

    fn close_for_writing(&mut self, broker: &'static str, time: Duration) {
        self.incident(Cause::Refusal, Place::broker(broker), time);
        let cluster = self.cluster.clone();
        cluster.brokers().broker_mut(broker).send_backs = SendBacks::ReadOnly;
        self.heal_after(time, move || cluster.brokers().broker_mut(broker).send_backs = SendBacks::Accepted);
    }

    fn restart_broker(&mut self, Restart { broker, outage, is_kill, listed_for }: Restart) {
        self.incident(Cause::Outage, Place::broker(broker), outage);
        let cluster = self.cluster.clone();
        cluster.brokers().stop_master(broker);
        if is_kill {
            cluster.brokers().lose_unsaved_offsets(broker);
        }
        if listed_for < outage {
            self.leaves_routes(broker, outage);
            let cluster = cluster.clone();
            self.heal_after(listed_for, move || cluster.brokers().broker_mut(broker).is_unlisted = true);
        }
        self.heal_after(outage, move || cluster.brokers().restart_master(broker));
    }
}
