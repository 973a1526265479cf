//! Runs the steps of a schedule, and tells the judge what they demand and what they excuse.
//!
//! What no client can prevent is either not generated or excused, each with a comment at its step. All routes show all brokers, also
//! while a master is down: a group whose only offsets are at a broker that no route shows would look new.

mod elections;
mod neighbours;
mod resets;

use std::{
    collections::BTreeMap,
    mem::take,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use fastrand::Rng;
use rocketmq_client::MessageQueue;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    application::{Application, Fate},
    judge::{Duty, Violation},
    member::{Member, SMALL_BUFFER},
    schedule::{Age, Defect, Kind, QueueState, Reset, Schedule, Start, Step, pick},
};
use crate::{
    pull::scripted::SECOND,
    support::{
        group_brokers::{SendBacks, UPTIME_MS},
        group_network::{ANY, Cluster, Fault, within},
        network::{MS, seed_once},
    },
};

pub(super) struct Outcome {
    pub(super) violations: BTreeMap<Violation, String>,
    pub(super) history: Vec<String>,
}

/// Runs `schedule` up to its first step with a violation.
pub(super) fn simulate(schedule: &Schedule) -> Outcome {
    // For handlers, latencies and the jitter of the clients. The first host must not replace this seed.
    seed_once();
    fastrand::seed(schedule.seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let mut simulation = Simulation::new(schedule);
        simulation.start().await;
        for step in schedule.steps.iter().chain(&[Step::Settle]) {
            if !simulation.has_failed() {
                simulation.apply(*step).await;
            }
        }
        let mut judge = simulation.application.judge();
        for request in take(&mut simulation.cluster.brokers().violations) {
            // Only the members of a group divide queues by their ids.
            if matches!(schedule.kind, Kind::Group | Kind::OrderedGroup) || !request.contains("listed twice")
            {
                judge.report(Violation::BadRequest, request);
            }
        }
        Outcome { violations: judge.violations.clone(), history: judge.history.clone() }
    })
}

struct Simulation<'a> {
    schedule: &'a Schedule,
    application: Arc<Application>,
    cluster: Cluster,
    rng: Rng,
    /// Those of the topic.
    queues: Vec<MessageQueue>,
    members: Vec<Member>,
    /// How many members there have been.
    joined: usize,
    /// Whether a call of `start` has succeeded.
    has_started: watch::Sender<bool>,
    leaving: JoinSet<()>,
    /// The ends of faults and outages.
    healing: JoinSet<()>,
}

impl<'a> Simulation<'a> {
    fn new(schedule: &'a Schedule) -> Self {
        let cluster = Cluster::default();
        cluster.brokers().allows_skips = true;
        cluster.brokers().names_zero_only_if_young = true;
        Self {
            schedule,
            application: Application::new(schedule, cluster.clone()),
            cluster,
            rng: Rng::with_seed(schedule.seed),
            queues: Vec::new(),
            members: Vec::new(),
            joined: 0,
            has_started: watch::Sender::new(false),
            leaving: JoinSet::new(),
            healing: JoinSet::new(),
        }
    }

    fn has_failed(&self) -> bool {
        !self.application.judge().violations.is_empty()
    }

    /// Creates the topic, and starts the group.
    async fn start(&mut self) {
        for broker in self.schedule.brokers {
            let old = self.add_queue(broker);
            self.store_old_messages(&old);
            let other = self.add_queue(broker);
            match self.rng.u8(..3) {
                0 => self.store_old_messages(&other),
                1 => _ = self.store(&other, 2),
                _ => {}
            }
        }
        self.join();
        let Schedule { start, kind, .. } = *self.schedule;
        match start {
            Start::Racing if kind != Kind::Pull => self.join(),
            Start::Slow => self.fail(ANY, Fault::Delay(1_500 * MS), 12 * SECOND),
            _ => {}
        }
        let (mut has_started, mut pause) = (self.has_started.subscribe(), 5 * MS);
        while timeout(pause, has_started.wait_for(|it| *it)).await.is_err() {
            if pause > 30 * SECOND {
                return self.application.judge().report(Violation::NoProgress, "no start succeeds".into());
            }
            self.send(usize::from(start != Start::Quiet));
            pause = pause * 5 / 4;
        }
        if start == Start::Quiet {
            sleep(6 * SECOND).await;
        }
    }

    /// Makes `name` an old queue, with messages from before the brokers were last started.
    fn store_old_messages(&mut self, name: &MessageQueue) {
        let messages = self.store(name, 6);
        let mut brokers = self.cluster.brokers();
        for &message in &messages {
            brokers.log[message].stored_ms -= 2 * UPTIME_MS;
            // A start with faults may be in doubt. POP is documented to begin with the last message.
            let is_last_of_pop = self.schedule.kind == Kind::Pop && messages.last() == Some(&message);
            if self.schedule.start != Start::Slow && !is_last_of_pop {
                self.application.judge().stored(message, Duty::Forbidden);
            }
        }
        let queue = brokers.queue(name);
        (queue.first, queue.is_on_disk) = pick(&mut self.rng, [(0, true), (2, false)]);
    }

    async fn apply(&mut self, step: Step) {
        self.application.judge().note(format!("{step:?}"));
        match step {
            Step::Sleep(time) => sleep(time).await,
            Step::Send(count) => self.send(count),
            Step::Join if self.schedule.kind == Kind::Pull => self.restart_group().await,
            Step::Join => self.join(),
            Step::Leave | Step::Crash | Step::Cut | Step::Fail(..) if self.members.is_empty() => {}
            Step::Leave => {
                let member = self.remove_member();
                self.leaving.spawn(member.leave());
            }
            Step::Crash => self.remove_member().crash(),
            Step::Cut => self.members[self.rng.usize(..self.members.len())].host.cut(),
            Step::Fail(code, fault, time) => self.fail(code, fault, time),
            Step::StopGroup => self.stop_group().await,
            Step::Settle => self.settle().await,
            Step::AddQueue(broker, age) => self.grow(broker, age),
            Step::AddRefusingBroker(time) => self.add_refusing_broker(time),
            Step::Expire => {
                let (queue, count) = (self.any_queue(), self.rng.usize(1..12));
                self.expire(&queue, count);
            }
            Step::CopyOffsets => self.copy_offsets(),
            Step::Outage(time) => self.outage(time),
            Step::Elect(election) => self.elect(election).await,
            Step::RefuseSendBacks(how) => self.refuse_send_backs(how),
            Step::RetryQueues(count) => self.set_retry_queues(count).await,
            Step::Reset(reset) => self.reset(reset).await,
            Step::Hang => self.hang().await,
            Step::Neighbour => self.add_neighbour().await,
        }
    }

    fn any_queue(&mut self) -> MessageQueue {
        self.queues[self.rng.usize(..self.queues.len())].clone()
    }

    /// Stores messages that succeed, unless the master is down.
    fn store(&self, queue: &MessageQueue, count: usize) -> Vec<usize> {
        let (mut brokers, mut judge) = (self.cluster.brokers(), self.application.judge());
        if brokers.broker(queue.broker()).is_master_down {
            return Vec::new();
        }
        let offset = brokers.queue(queue).records.len();
        let messages = Vec::from_iter((0..count).map(|key| brokers.send(queue, key).message));
        let duty = if *self.has_started.borrow() { Duty::Required } else { Duty::Optional };
        messages.iter().for_each(|message| judge.stored(*message, duty));
        judge.note(format!("{queue} stores {messages:?} from offset {offset}"));
        messages
    }

    fn send(&mut self, count: usize) {
        for _ in 0..count {
            let queue = self.any_queue();
            let fate = match self.rng.u8(..10) {
                // A pull consumer has no dead letters.
                0 if self.schedule.kind != Kind::Pull => Fate::Poison,
                0..3 => Fate::Fails(self.rng.u32(1..3)),
                _ => Fate::Fails(0),
            };
            self.store(&queue, 1).into_iter().for_each(|message| self.application.set_fate(message, fate));
        }
    }

    fn join(&mut self) {
        let needs_full_buffer = self.schedule.steps.iter().any(|step| {
            matches!(step, Step::Reset(Reset { state: QueueState::Stuck | QueueState::Full, .. }))
        });
        let (host, buffered) = (self.cluster.host(), if needs_full_buffer { SMALL_BUFFER } else { 1_024 });
        host.path().max_latency = pick(&mut self.rng, [0, 3, 50]);
        self.joined += 1;
        self.application.judge().note(format!("m{} joins", self.joined));
        let (application, has_started) = (self.application.clone(), self.has_started.clone());
        self.members.push(Member::spawn(self.joined, host, buffered, application, has_started));
    }

    fn remove_member(&mut self) -> Member {
        let member = self.members.remove(self.rng.usize(..self.members.len()));
        self.application.judge().note(format!("m{} goes", member.number));
        member
    }

    /// Lets all but `count` members leave, and waits until they have exited.
    async fn keep_members(&mut self, count: usize) {
        while self.members.len() > count {
            let member = self.remove_member();
            self.leaving.spawn(member.leave());
        }
        take(&mut self.leaving).join_all().await;
    }

    async fn stop_group(&mut self) {
        self.keep_members(0).await;
        if self.schedule.defect == Some(Defect::RestartAtEnd) {
            self.send(4);
            self.cluster.brokers().queues.values_mut().for_each(|it| it.committed = Some(it.records.len()));
        }
    }

    async fn restart_group(&mut self) {
        self.stop_group().await;
        self.join();
    }

    fn fail(&mut self, code: i32, fault: Fault, time: Duration) {
        let Member { host, number, .. } = &self.members[self.rng.usize(..self.members.len())];
        let (host, broker) = (host.clone(), pick(&mut self.rng, [None, Some("a")]));
        self.application.judge().note(format!("m{number} has {fault:?} for {code} at {broker:?}"));
        host.path().faulty_broker = broker;
        host.fail(code, fault);
        self.heal_after(time, move || host.heal());
    }

    fn heal_after(&mut self, time: Duration, heal: impl FnOnce() + Send + 'static) {
        self.healing.spawn(async move {
            sleep(time).await;
            heal();
        });
    }

    fn add_queue(&mut self, broker: &str) -> MessageQueue {
        let id = self.queues.iter().filter(|queue| queue.broker() == broker).count();
        if id == 0 {
            let is_ahead = self.schedule.seed.count_ones().is_multiple_of(2) == (broker == "a");
            let error = if is_ahead { 300 } else { -300 };
            // A right clock is a minute ahead, because only the client's clock runs while this test is starved.
            let minutes = if self.schedule.has_wrong_clocks { error } else { 1 };
            let now_ms = UNIX_EPOCH.elapsed().expect("a time since 1970").as_millis() as i64;
            let mut brokers = self.cluster.brokers();
            let settings = brokers.broker_mut(broker);
            settings.has_replica =
                self.schedule.steps.iter().any(|it| matches!(it, Step::Elect(_) | Step::Outage(_)));
            settings.epoch_ms = now_ms + minutes * 60_000;
        }
        let queue = MessageQueue::new("orders", broker, id as u32);
        self.cluster.fill(&queue, 0);
        self.queues.push(queue.clone());
        queue
    }

    fn grow(&mut self, broker: &str, age: Age) {
        if self.cluster.brokers().broker(broker).is_master_down {
            return;
        }
        let queue = self.add_queue(broker);
        self.store(&queue, 4);
        self.cluster.brokers().queue(&queue).is_on_disk = age == Age::OnDisk;
        if age == Age::Expired {
            self.expire(&queue, 1);
        }
    }

    fn add_refusing_broker(&mut self, time: Duration) {
        self.grow("d", Age::Young);
        self.cluster.brokers().broker_mut("d").lacks_group = true;
        let cluster = self.cluster.clone();
        self.heal_after(time, move || cluster.brokers().broker_mut("d").lacks_group = false);
    }

    /// An expired message is excused, unless the broker has made a copy of it.
    fn expire(&self, name: &MessageQueue, count: usize) {
        let (mut brokers, mut judge) = (self.cluster.brokers(), self.application.judge());
        let queue = brokers.queue(name);
        let first = queue.records.len().min(queue.first + count);
        let expired = queue.records[queue.first..first].to_vec();
        queue.first = first;
        judge.note(format!("{name} begins at {first}"));
        let has_copy = |message: &usize| brokers.log[message + 1..].iter().any(|it| it.message == *message);
        expired.into_iter().filter(|message| !has_copy(message)).for_each(|message| judge.excuse(message));
    }

    /// One broker stays writable.
    fn refuse_send_backs(&mut self, how: SendBacks) {
        let last = self.queues.iter().map(MessageQueue::broker).max().expect("a queue");
        self.cluster.brokers().broker_mut(last).send_backs =
            if last == "a" { SendBacks::Refused } else { how };
    }

    /// No message fails around the change: a client cannot know of it before it has read the settings again.
    async fn set_retry_queues(&mut self, count: u32) {
        self.settle().await;
        for queue in &self.queues {
            self.cluster.brokers().broker_mut(queue.broker()).retry_queues = count;
        }
        sleep(11 * SECOND).await;
    }

    /// Ends the faults, and waits until the group owes nothing and has committed a new message of each queue. Reports what is left.
    async fn settle(&mut self) {
        take(&mut self.healing).join_all().await;
        take(&mut self.leaving).join_all().await;
        if self.members.is_empty() {
            self.join();
        }
        self.queues.iter().for_each(|queue| _ = self.store(queue, 1));
        within(180 * SECOND, || self.debts().is_empty()).await;
        for (violation, case) in self.debts() {
            self.application.judge().report(violation, case);
        }
    }

    /// Settles once all members know all queues, so that each queue has an idle owner that keeps it.
    async fn settle_ownership(&mut self) {
        self.settle().await;
        if !self.has_failed() {
            sleep(35 * SECOND).await;
            self.settle().await;
        }
    }

    fn debts(&self) -> Vec<(Violation, String)> {
        let (brokers, mut judge) = (self.cluster.brokers(), self.application.judge());
        brokers.dead_letters.iter().for_each(|letter| judge.dead_letter(letter.message));
        let (debts, queues) = (judge.debts(), self.queues.iter().map(|name| (name, &brokers.queues[name])));
        if !debts.is_empty() {
            return debts;
        }
        let behind = queues.filter(|(_, queue)| queue.committed != Some(queue.records.len()));
        behind
            .map(|(name, it)| (Violation::NoProgress, format!("{name} stays at {:?}", it.committed)))
            .collect()
    }
}
