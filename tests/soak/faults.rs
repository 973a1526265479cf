//! The faults, and their schedule. Each is repaired before the next begins, but clients may still be
//! recovering from it.

use std::{thread::sleep, time::Duration};

use anyhow::Result;
use fastrand::Rng;
use rocketmq_client::{Client, MessageQueue};
use rocketmq_tests::{
    apache::{Member, wait_for},
    member::now,
    relay::Direction,
};
use tokio::runtime::Runtime;

use crate::{
    BROKERS, TOPICS,
    deployment::{Application, Deployment, QUEUES, READ, READ_WRITE},
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    fault: Fault,
    /// Which of two brokers, services or Java members.
    target: usize,
    after: Duration,
    length: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillBroker,
    /// A killed broker stays down for the length of the step.
    Outage,
    KillNameServer,
    KillService,
    KillJava,
    RedeployService,
    FreezeBroker,
    FreezeService,
    FreezeJava,
    Cut(Direction),
    AddQueues,
    HalveWriteQueues,
    MakeReadOnly,
    DisableGroups,
    RewindGroups,
    SkipMessages,
}

/// The time over which the messages of an ordinary step are spread.
pub(crate) const TRAFFIC_TIME: Duration = Duration::from_secs(8);

pub(crate) const PLANTED_LOSS: Step =
    Step { fault: Fault::SkipMessages, target: 1, after: Duration::ZERO, length: Duration::ZERO };

/// The faults for the first tenth of the run, which grow the buffers to their peak size. Queues are added
/// only here, because each queue adds tasks.
pub(crate) fn warm_up(rng: &mut Rng) -> Vec<Step> {
    let faults =
        [Fault::AddQueues, Fault::Cut(Direction::Responses), Fault::FreezeBroker, Fault::DisableGroups];
    faults.map(|fault| Step::new(fault, rng.usize(..2), rng)).into()
}

/// Each fault `count` times, at alternating targets, in a random order.
pub(crate) fn rounds(rng: &mut Rng, count: usize) -> Vec<Step> {
    use Fault::*;
    let kills = [KillBroker, KillNameServer, KillService, KillJava];
    let outages =
        [FreezeBroker, FreezeService, FreezeJava, Cut(Direction::Requests), Cut(Direction::Responses)];
    let changes = [RedeployService, HalveWriteQueues, MakeReadOnly, DisableGroups, RewindGroups];
    let mut steps = Vec::new();
    for fault in kills.into_iter().chain(outages).chain(changes) {
        let first = rng.usize(..2);
        steps.extend((0..count).map(|round| Step::new(fault, (first + round) % 2, rng)));
    }
    rng.shuffle(&mut steps);
    steps
}

/// A broker is down for `length`.
pub(crate) fn outage(rng: &mut Rng, length: Duration) -> Step {
    Step { length, ..Step::new(Fault::Outage, rng.usize(..2), rng) }
}

impl Step {
    /// A step with random timing. The fault always lasts longer than a send's timeout.
    fn new(fault: Fault, target: usize, rng: &mut Rng) -> Self {
        let [after, length] = [500..2_500, 3_500..8_000].map(|range| Duration::from_millis(rng.u64(range)));
        Self { fault, target, after, length }
    }

    /// The time over which the messages of the step are spread.
    pub(crate) fn traffic_time(self) -> Duration {
        if matches!(self.fault, Fault::Outage) { self.length + TRAFFIC_TIME } else { TRAFFIC_TIME }
    }

    pub(crate) fn run(self, it: &mut Deployment) -> Result<()> {
        sleep(self.after);
        let unfinished = it.ledger.unfinished();
        it.note(format!("{self:?} after {} receipts, with {unfinished} unfinished", it.ledger.receipts));
        self.inject(it)
    }

    fn inject(self, it: &mut Deployment) -> Result<()> {
        let target = self.target;
        match self.fault {
            Fault::KillBroker => self.kill_broker(it, Duration::ZERO),
            Fault::Outage => self.kill_broker(it, self.length),
            Fault::KillNameServer => {
                // Java's consumer does not start without a name server.
                it.wait_for_members()?;
                let began = now();
                it.cluster.restart(Member::NameServer(0))?;
                it.record_fault(began, "killed name-server")
            }
            Fault::KillService => self.kill(it, Application::Replaced),
            Fault::KillJava => self.kill(it, Application::Java(target)),
            Fault::RedeployService => {
                it.process(Application::Replaced).terminate()?;
                it.launch(Application::Replaced)
            }
            Fault::FreezeBroker => self.freeze_broker(it),
            Fault::FreezeService => self.freeze(it, [Application::LongLived, Application::Replaced][target]),
            Fault::FreezeJava => self.freeze(it, Application::Java(target)),
            Fault::Cut(direction) => self.cut(it, direction),
            Fault::AddQueues => (0..2).try_for_each(|broker| it.set_topics(broker, [QUEUES; 2], READ_WRITE)),
            Fault::HalveWriteQueues => it.set_topics(target, [QUEUES, QUEUES / 2], READ_WRITE),
            Fault::MakeReadOnly => {
                it.set_topics(target, [QUEUES; 2], READ)?;
                sleep(self.length);
                it.set_topics(target, [QUEUES; 2], READ_WRITE)
            }
            Fault::DisableGroups => {
                it.set_groups_enabled(false)?;
                sleep(self.length);
                it.set_groups_enabled(true)
            }
            Fault::RewindGroups => rewind(it, target),
            Fault::SkipMessages => {
                it.kill(Application::Replaced)?;
                it.wait_for_receipts()?;
                it.reset_offset(target, ("pull", TOPICS[2 + target].0), None)?;
                it.launch(Application::Replaced)
            }
        }
    }

    fn kill_broker(self, it: &mut Deployment, down: Duration) -> Result<()> {
        let broker = Member::Broker(self.target);
        let began = now();
        it.cluster.kill(broker)?;
        it.disconnected(self.target, |cluster| {
            sleep(down);
            Ok(cluster.restart(broker)?)
        })?;
        it.record_fault(began, &format!("killed {}", BROKERS[self.target]))
    }

    fn freeze_broker(self, it: &mut Deployment) -> Result<()> {
        let broker = Member::Broker(self.target);
        let began = now();
        it.cluster.freeze(broker)?;
        sleep(self.length);
        it.cluster.thaw(broker)?;
        it.record_fault(began, &format!("frozen {}", BROKERS[self.target]))
    }

    fn kill(self, it: &mut Deployment, application: Application) -> Result<()> {
        it.kill(application)?;
        sleep(self.length / 2);
        it.launch(application)
    }

    fn freeze(self, it: &mut Deployment, application: Application) -> Result<()> {
        let began = now();
        it.process(application).freeze()?;
        sleep(self.length);
        it.process(application).thaw()?;
        it.record_fault(began, &format!("frozen {}", application.name()))
    }

    /// Cuts the stream twice at an arbitrary byte. The first time, connections close while sends can still
    /// retry; the second time, they close after the sends have timed out.
    fn cut(self, it: &mut Deployment, direction: Direction) -> Result<()> {
        for silence in [self.length / 10, self.length] {
            let began = now();
            it.relays[self.target].cut(direction, silence.subsec_millis() as usize);
            sleep(silence);
            it.disconnected(self.target, |_| {
                sleep(silence / 10);
                Ok(())
            })?;
            it.record_fault(began, &format!("cut {}", BROKERS[self.target]))?;
            sleep(Duration::from_secs(1));
        }
        Ok(())
    }
}

/// Rewinds each group in one queue, but only slightly, because a second delivery would hide a lost message.
fn rewind(it: &mut Deployment, broker: usize) -> Result<()> {
    let (runtime, name_server) = (Runtime::new()?, it.cluster.namesrv().to_string());
    let client = Client::builder().namesrv(&name_server).runtime(runtime.handle().clone()).build()?;
    for (topic, groups) in [TOPICS[0], TOPICS[2 + broker]] {
        for group in groups {
            let committed = wait_for("a committed offset", it.patience, || {
                let queue = MessageQueue::new(topic, BROKERS[broker], 0);
                let offsets = runtime.block_on(async { client.offsets().committed(group, [queue]).await });
                offsets.into_iter().next().ok_or("no queue")?.1.map_err(|error| error.to_string())
            })?;
            let offset = (committed.unwrap_or(0) - 50).max(0);
            let began = now();
            it.reset_offset(broker, (group, topic), Some(offset))?;
            it.record_fault(began, &format!("rewound {group} {topic}/0@{} {offset}", BROKERS[broker]))?;
        }
    }
    Ok(())
}
