//! The steps that make a cluster slow, and the bounds on consumers' wasted work in such a cluster.

use std::{mem::take, time::Duration};

use super::{Simulation, service::FULL_BANDWIDTH};
use crate::{
    schedules::delivery_schedules::{
        judge::{Violation, bounds},
        schedule::Kind,
    },
    support::group_brokers::{Custody, PullResponses, body_of},
};

impl Simulation<'_> {
    /// Also applies to processes that join later.
    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
        self.processes.iter().for_each(|process| process.host.path().latency = round_trip / 2);
    }

    /// Limits the links' bandwidth, and stores a backlog that takes one link 40 s to transfer.
    pub(super) fn fill_links(&mut self, bytes_per_second: u32) {
        self.set_bandwidth(bytes_per_second);
        self.cluster.brokers().responses = PullResponses::Apache;
        for queue in self.queues.iter().cycle().take(BACKLOG_MESSAGES) {
            for message in self.store(queue, 1) {
                self.cluster.brokers().log[message].body =
                    body_of(40 * bytes_per_second as usize / BACKLOG_MESSAGES);
            }
        }
    }

    /// Waits until nothing is outstanding, checks the wasted work since the last call, and makes the cluster
    /// fast again.
    pub(super) async fn judge_waste(&mut self) {
        self.settle().await;
        self.set_round_trip(Duration::ZERO);
        self.set_bandwidth(FULL_BANDWIDTH);
        let mut brokers = self.cluster.brokers();
        let mut judge = self.application.judge();
        let records = &brokers.log[self.period.first_record..];
        let stored = records.iter().map(|record| record.body.len()).sum::<usize>() as f64;
        let limit = stored * bounds::FETCHES + bounds::SMALL_FETCHED_BYTES;
        self.period.first_record = brokers.log.len();
        let fetched = take(&mut brokers.served_bytes);
        if fetched as f64 > limit {
            judge.report(Violation::Cost, format!("{fetched} fetched bytes, limit {limit:.0}"));
        }
        let copies = brokers
            .log
            .iter()
            .filter(|record| record.retries > 0 && !record.is_returned)
            .chain(&brokers.dead_letters);
        // A pending POP long poll cannot be cancelled. Messages that it receives while its process exits are
        // redelivered as copies.
        let has_left = |custody: &Custody| self.processes.iter().all(|it| it.number != custody.host);
        let is_stranded = |message: &usize| {
            self.schedule.kind == Kind::Pop && brokers.custodies.of(*message).iter().any(has_left)
        };
        judge.check_copies(copies.map(|copy| copy.message).filter(|message| !is_stranded(message)));
        // A process needs one connection to the name server and two to each broker. Only idle connections may
        // be replaced.
        let limit = self.cluster.hosts() * (1 + 2 * self.schedule.brokers.len());
        let connections = self.cluster.connections() - judge.history.count("reason=idle");
        if connections > limit {
            judge.report(Violation::Cost, format!("{connections} connections, limit {limit}"));
        }
    }
}

const BACKLOG_MESSAGES: usize = 160;
