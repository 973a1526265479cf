//! The steps in which processes come, go and lose their requests.

use std::{mem::take, sync::Arc, time::Duration};

use super::Simulation;
use crate::{
    schedules::delivery_schedules::{
        consumers::{SMALL_BUFFER, Tuning},
        judge::Cause,
        process::Process,
        schedule::{Defect, Kind, Profile, QueueState, Reset, Step, pick},
    },
    support::{
        group_network::Fault,
        link::Link,
        network::{COMMIT, MS},
        values::SECOND,
    },
};

impl Simulation<'_> {
    pub(super) fn join(&mut self) {
        let host = self.cluster.host();
        let is_service = self.schedule.profile == Profile::Service;
        let link = is_service.then(|| Link::new(host.clone(), pick(&mut self.rng, [0, 2, 10, 40]) * MS));
        match &link {
            Some(link) => link.set_bandwidth(self.bandwidth),
            None => host.path().max_latency = pick(&mut self.rng, [0, 3, 50]),
        }
        host.path().keeps_no_history = is_service;
        if self.schedule.defect == Some(Defect::NoCommits) {
            host.fail(COMMIT, Fault::Refuse(0, ""));
        }
        self.joined += 1;
        self.application.judge().note(format!("p{} joins", self.joined));
        self.incident(Cause::Deployment, Duration::ZERO);
        let mut process = Process::new(self.joined, host, link, Arc::clone(&self.application));
        if is_service {
            process.produce(&self.traffic);
        }
        for group in self.schedule.groups() {
            if group.kind != Kind::Pull || self.processes.is_empty() {
                process.consume(group, self.tuning());
            }
        }
        self.processes.push(process);
    }

    fn tuning(&mut self) -> Option<Tuning> {
        match self.schedule.profile {
            Profile::Service => None,
            Profile::Brokers => {
                let needs_full_buffer = self.schedule.steps.iter().any(|step| {
                    matches!(step, Step::Reset(Reset { state: QueueState::Stuck | QueueState::Full, .. }))
                });
                let buffered = if needs_full_buffer { SMALL_BUFFER } else { 1_024 };
                Some(Tuning { buffered, span: None, handover_timeout: 10 * SECOND, concurrency: 4 })
            }
            Profile::Members { is_graceful } => {
                if !is_graceful {
                    // Any hand-over can run out of its two seconds.
                    self.incident(Cause::Bound, 600 * SECOND);
                }
                Some(Tuning {
                    buffered: pick(&mut self.rng, [8, 32, 2_048]),
                    span: Some(pick(&mut self.rng, [2, 8, 2_000])),
                    handover_timeout: if is_graceful { 30 } else { 2 } * SECOND,
                    concurrency: self.rng.usize(1..8),
                })
            }
        }
    }

    pub(super) fn any_process(&mut self) -> &Process {
        let process = &self.processes[self.rng.usize(..self.processes.len())];
        self.application.judge().note(format!("that is for p{}", process.number));
        process
    }

    /// A service loses its oldest process but the first, which runs for the whole schedule.
    fn remove_process(&mut self) -> Process {
        let is_service = self.schedule.profile == Profile::Service;
        let process =
            self.processes.remove(if is_service { 1 } else { self.rng.usize(..self.processes.len()) });
        self.application.judge().note(format!("p{} goes", process.number));
        process
    }

    pub(super) fn leave(&mut self, bound: Duration) {
        if self.schedule.kind == Kind::Pull {
            // A pull consumer does not finish the failed messages that others have overtaken.
            self.incident(Cause::Bound, bound);
        }
        let process = self.remove_process();
        self.leaving.spawn(process.leave(bound));
    }

    pub(super) fn crash(&mut self, unnoticed: Duration) {
        self.incident(Cause::Crash, unnoticed);
        self.remove_process().host.path().linger = unnoticed;
    }

    pub(super) fn cut(&mut self, unnoticed: Duration) {
        self.incident(Cause::Network, unnoticed);
        let host = self.any_process().host.clone();
        host.path().linger = unnoticed;
        host.cut();
        self.heal_after(MS, move || host.path().linger = Duration::ZERO);
    }

    pub(super) fn pause(&mut self, time: Duration) {
        let consumers = self.any_process().consumers.clone();
        consumers.iter().for_each(|consumer| consumer.set_all_paused(true));
        self.heal_after(time, move || consumers.iter().for_each(|consumer| consumer.set_all_paused(false)));
    }

    /// Lets all but `count` processes leave, and waits until they have exited.
    pub(super) async fn keep_processes(&mut self, count: usize) {
        while self.processes.len() > count {
            self.leave(10 * SECOND);
        }
        take(&mut self.leaving).join_all().await;
    }

    pub(super) async fn stop_group(&mut self) {
        self.keep_processes(0).await;
        if self.schedule.defect == Some(Defect::RestartAtEnd) {
            self.send(4);
            self.cluster.brokers().queues.values_mut().for_each(|it| it.committed = Some(it.records.len()));
        }
    }

    pub(super) async fn restart_group(&mut self) {
        self.stop_group().await;
        self.join();
    }

    pub(super) fn fail(&mut self, code: i32, fault: Fault, time: Duration) {
        self.incident(Cause::Network, time);
        let host = self.any_process().host.clone();
        let broker = match self.schedule.profile {
            Profile::Brokers => pick(&mut self.rng, [None, Some("a")]),
            _ => pick(&mut self.rng, [None, None, Some("a"), Some("b")]),
        };
        self.application.judge().note(format!("{fault:?} for {code} at {broker:?}"));
        host.path().faulty_broker = broker;
        host.fail(code, fault);
        self.heal_after(time, move || host.heal());
    }
}
