//! The audit after each episode of a service: no deliveries are outstanding, and the cost stayed within its
//! bounds.

use std::mem::take;

use tokio::time::{Instant, sleep, sleep_until};

use super::{Simulation, service::FULL_BANDWIDTH};
use crate::{
    schedules::delivery_schedules::{
        judge::{Cause, Delivery, Place, Violation, bounds},
        schedule::service::{BROKERS, PAYMENTS},
    },
    support::values::{MINUTE, SECOND},
};

/// The time since the last audit.
pub(super) struct Period {
    began: Instant,
    pub(super) first_record: usize,
    /// The first record that has not been reported to the invariant checker.
    next_record: usize,
}

impl Period {
    pub(super) fn new(first_record: usize) -> Self {
        Self { began: Instant::now(), first_record, next_record: first_record }
    }
}

impl Simulation<'_> {
    pub(super) async fn audit(&mut self) {
        self.traffic.load.send_replace(None);
        self.end_faults().await;
        // Retry delays grow with the time for which a message has been failing.
        let limit = Instant::now() + 10 * MINUTE + 2 * self.period.began.elapsed();
        loop {
            let over_at = self.application.judge().incidents.over_at();
            sleep(10 * SECOND).await;
            self.read_log();
            self.application.judge().check_deadlines();
            self.report_bad_requests();
            if self.has_failed() {
                return;
            }
            if !self.is_under_way() && self.debts().is_empty() {
                sleep_until(over_at.max(Instant::now() + 5 * SECOND)).await;
                break;
            }
            if Instant::now() > limit
                && !self.application.judge().incidents.any(
                    &Place::ANYWHERE,
                    Instant::now() - 10 * MINUTE,
                    |_| true,
                )
            {
                self.report_debts();
                if !self.has_failed() {
                    self.application
                        .judge()
                        .report(Violation::NoProgress, "a call or a message never ends".into());
                }
                return;
            }
        }
        self.judge_cost();
        self.begin_period();
    }

    /// Starts a new audit period, unless a violation needs the previous period's history.
    pub(super) fn begin_period(&mut self) {
        if self.has_failed() {
            return;
        }
        self.set_bandwidth(FULL_BANDWIDTH);
        self.application.judge().close_books();
        self.application.forget_fates();
        self.traffic.database.clear();
        let mut brokers = self.cluster.brokers();
        brokers.custodies.clear();
        brokers.max_message_size = None;
        (brokers.requests, brokers.served, brokers.served_bytes) = (0, 0, 0);
        drop(take(&mut brokers.dead_letters));
        self.period = Period::new(brokers.log.len());
    }

    /// Whether a producer or a broker has a message that may still be delivered.
    fn is_under_way(&self) -> bool {
        let brokers = self.cluster.brokers();
        self.processes.iter().flat_map(|process| &process.producers).any(|producers| producers.is_busy())
            || !brokers.half_messages.is_empty()
            || brokers.running_delays > 0
            || brokers.has_leases()
    }

    /// Reports new records to the invariant checker, and consumes payment records on behalf of the external
    /// service.
    fn read_log(&mut self) {
        let brokers = self.cluster.brokers();
        let mut judge = self.application.judge();
        for (index, record) in brokers.log.iter().enumerate().skip(self.period.next_record) {
            judge.found(record.message);
            if record.queue.topic() == PAYMENTS {
                let delivery =
                    Delivery { record: index, owner: None, at: Instant::now(), is_finished: false };
                judge.delivered(delivery, &brokers);
                judge.processed(record.message);
            }
        }
        self.period.next_record = brokers.log.len();
    }

    /// How often this period may have looked up short-lived topics, whose sends had keys.
    fn churned_lookups(&self) -> f64 {
        let lookups = |(ended, topics): &(Instant, usize)| {
            let followed_until = Instant::now().min(*ended + bounds::KEYS_FOLLOWED);
            let time = followed_until.saturating_duration_since(self.period.began);
            *topics as f64 * time.div_duration_f64(bounds::ROUTE_REFRESH)
        };
        self.churned.iter().map(lookups).sum()
    }

    fn judge_cost(&self) {
        let brokers = self.cluster.brokers();
        let mut judge = self.application.judge();
        let had =
            |applies: fn(Cause) -> bool| judge.incidents.any(&Place::ANYWHERE, self.period.began, applies);
        let had_fault = had(|cause| !matches!(cause, Cause::Deployment | Cause::SlowHandler));
        let had_deployment = had(|cause| cause == Cause::Deployment);
        let wanted = brokers.log[self.period.first_record..].iter().filter(|record| record.tag.is_some());
        let messages = wanted.clone().count() as f64;
        let bytes = wanted.map(|record| record.body.len()).sum::<usize>() as f64;
        let minutes = self.period.began.elapsed().div_duration_f64(MINUTE).max(1.0);
        let replicas = BROKERS.iter().filter(|name| brokers.broker(name).has_replica).count() as f64;
        let per_process = bounds::REQUESTS_PER_PROCESS + replicas * bounds::REQUESTS_PER_REPLICA;
        let idle = self.processes.len() as f64 * per_process + bounds::REQUESTS_OF_QUEUES;
        let requests = minutes * idle + messages * bounds::REQUESTS_PER_MESSAGE + self.churned_lookups();
        let (requests, fetched, fetched_bytes) = match (had_fault, had_deployment) {
            (false, false) => (requests, messages * bounds::FETCHES, bytes * bounds::FETCHES),
            (false, true) => (
                requests * bounds::REQUESTS_IN_FAULTS,
                f64::INFINITY,
                bytes.max(1e6) * bounds::FETCHES_IN_DEPLOYMENTS,
            ),
            (true, _) => (requests * bounds::REQUESTS_IN_FAULTS, f64::INFINITY, f64::INFINITY),
        };
        for (what, used, limit) in [
            ("requests", brokers.requests, requests),
            ("fetched messages", brokers.served, fetched),
            ("fetched bytes", brokers.served_bytes, fetched_bytes),
        ] {
            if used as f64 > limit {
                let case = format!(
                    "{used} {what} for {messages} messages in {minutes:.1} minutes, limit {limit:.0}"
                );
                judge.report(Violation::Cost, case);
            }
        }
    }
}
