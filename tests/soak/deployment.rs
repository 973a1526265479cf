//! The brokers and applications of a run, and the ledger of their output. All methods block.

use std::{
    collections::BTreeMap,
    env,
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rocketmq_tests::{
    apache::{BrokerSpec, Cluster, ClusterSpec, Process, wait_for},
    audit::{Ledger, Resources},
    member::now,
    relay::Relay,
};
use serde_json::json;

use crate::{
    BROKERS, SHARED_GROUPS, TOPICS,
    quota::{UNIT, UNITS_PER_TRANSACTION},
    records::{DECISIONS, Records},
    requests,
    service::{LONG_LIVED, REPLACED},
};

pub(crate) struct Deployment {
    processes: BTreeMap<Application, Process>,
    pub(crate) relays: Vec<Relay>,
    round_trip: Duration,
    pub(crate) cluster: Cluster,
    pub(crate) ledger: Ledger,
    pub(crate) patience: Duration,
    /// Whether an exited process logged a panic. A panic in a task does not stop the process, so only the log
    /// shows it.
    pub(crate) has_panicked: bool,
    /// The sends, transactions and requests that the services were told to complete.
    due: usize,
    launched: usize,
    records: Records,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Application {
    LongLived,
    /// The service that is killed and redeployed.
    Replaced,
    /// The member in one of the [`SHARED_GROUPS`].
    Java(usize),
}

impl Application {
    /// The suffix of the application's consumer names.
    pub(crate) fn name(self) -> String {
        match self {
            Self::LongLived => LONG_LIVED.to_owned(),
            Self::Replaced => REPLACED.to_owned(),
            Self::Java(index) => format!("{}.java", SHARED_GROUPS[index].0),
        }
    }
}

impl Deployment {
    /// Starts the cluster.
    pub(crate) fn start(records: Records, patience: Duration, round_trip: Duration) -> Result<Self> {
        let broker = |name| {
            let log = BROKER_LOG.replace("FILE", &records.broker_log(name).to_string_lossy());
            let spec = BrokerSpec::new(name).with_file("conf/logback_broker.xml", &log);
            BROKER_SETTINGS.iter().fold(spec, |spec, &(key, value)| spec.with(key, value))
        };
        let cluster =
            Cluster::start(ClusterSpec { brokers: BROKERS.map(broker).into(), ..ClusterSpec::default() })?;
        let relays = cluster.brokers().into_iter().map(|broker| Relay::open(broker, round_trip));
        Ok(Self {
            processes: BTreeMap::new(),
            relays: relays.collect::<Result<_, _>>()?,
            round_trip,
            cluster,
            ledger: Ledger::new(&TOPICS, &BROKERS),
            patience,
            has_panicked: false,
            due: 0,
            launched: 0,
            records,
        })
    }

    /// Creates topics and groups, and starts the applications.
    pub(crate) fn deploy(&mut self) -> Result<()> {
        self.set_groups_enabled(true)?;
        self.cluster.create_topic(requests::TOPIC, 2)?;
        (0..2).try_for_each(|broker| self.set_topics(broker, [QUEUES / 2; 2], READ_WRITE))?;
        // A member keeps a task for each broker at which it has ever owned a queue. Starting it alone gives
        // it queues at both, so its task count is stable.
        self.launch(Application::LongLived)?;
        let has_both = |share: &&usize| **share > QUEUES + RETRY_QUEUES;
        self.wait("groups without queues", |it| Ok(2 - it.ledger.shares.values().filter(has_both).count()))?;
        for application in [Application::Java(0), Application::Java(1), Application::Replaced] {
            self.launch(application)?;
        }
        self.wait_for_members()
    }

    /// Waits until all six members have started.
    pub(crate) fn wait_for_members(&mut self) -> Result<()> {
        self.wait("members that have not started", |it| Ok(6 - it.ledger.shares.len()))
    }

    /// Prints `text`, and adds it to the journal with a timestamp from the applications' clock.
    pub(crate) fn note(&mut self, text: impl AsRef<str>) {
        self.records.note(text.as_ref());
    }

    /// Saves `lines`, and passes them to the ledger.
    pub(crate) fn record(&mut self, lines: &str) -> Result<()> {
        self.records.add(&mut self.ledger, lines)
    }

    /// Records a fault that has lasted from `began` until now.
    pub(crate) fn record_fault(&mut self, began: u128, fault: &str) -> Result<()> {
        self.record(&format!("fault {began} {} {fault}", now()))
    }

    /// Kills all processes, moves their files into the run's records, and returns the folder that now holds
    /// them.
    pub(crate) fn keep(mut self) -> Result<PathBuf> {
        self.processes.clear();
        let folder = self.records.folder.join("processes");
        self.cluster.keep(&folder)?;
        Ok(folder)
    }

    /// Starts an application, replacing its previous process.
    pub(crate) fn launch(&mut self, application: Application) -> Result<()> {
        self.kill(application)?;
        self.launched += 1;
        let (name_server, number) = (self.cluster.namesrv().to_string(), self.launched);
        let process = if let Application::Java(index) = application {
            let (group, mode) = SHARED_GROUPS[index];
            let mut java = self.cluster.start_java(
                &format!("java-{group}-{number}"),
                "GroupMembers",
                &[&name_server, group, mode],
            )?;
            self.ledger.shares.remove(&format!("{group}.java"));
            java.tell(&format!("join {group}.java 0.0.0.0"))?;
            java
        } else {
            let name = application.name();
            let database = self.records.folder.join(DECISIONS).display().to_string();
            let map = Vec::from_iter(
                self.cluster.brokers().into_iter().map(|it| format!("{it}={}", Relay::address(it))),
            );
            let arguments = ["--service", &name, &name_server, &map.join(";"), &database];
            let program = env::args().next().context("the program has no name")?;
            self.cluster.start_program(&format!("{name}-{number}"), program.as_ref(), &arguments)?
        };
        self.processes.insert(application, process);
        Ok(())
    }

    pub(crate) fn kill(&mut self, application: Application) -> Result<()> {
        let Some(mut process) = self.processes.remove(&application) else { return Ok(()) };
        let began = now();
        let end = if process.check_running().is_ok() { "killed" } else { "left" };
        process.kill()?;
        self.has_panicked |= process.log().contains("panicked at");
        self.record(&process.new_lines())?;
        self.record_fault(began, &format!("{end} {}", application.name()))
    }

    pub(crate) fn process(&mut self, application: Application) -> &mut Process {
        self.processes.get_mut(&application).expect("each step restarts what it has killed")
    }

    /// Closes the connections of the services to `broker`, and refuses new ones during `outage`.
    pub(crate) fn disconnected(
        &mut self,
        broker: usize,
        outage: impl FnOnce(&mut Cluster) -> Result<()>,
    ) -> Result<()> {
        self.relays.remove(broker);
        outage(&mut self.cluster)?;
        self.relays.insert(broker, Relay::open(self.cluster.brokers()[broker], self.round_trip)?);
        Ok(())
    }

    /// Creates or updates the topics of `broker`. `queues` holds the read and write queue counts; the keyed
    /// topic's count never changes.
    pub(crate) fn set_topics(&self, broker: usize, queues: [usize; 2], permission: &str) -> Result<()> {
        for (topic, queues) in [(0, queues), (1, queues), (2 + broker, [QUEUES; 2])] {
            let [read, write] = queues.map(|count| count.to_string());
            let fields = [
                ("topic", TOPICS[topic].0),
                ("defaultTopic", "TBW102"),
                ("readQueueNums", &read),
                ("writeQueueNums", &write),
                ("perm", permission),
                ("topicFilterType", "SINGLE_TAG"),
                ("order", "false"),
            ];
            self.request(broker, UPDATE_AND_CREATE_TOPIC, &fields, "")?;
        }
        Ok(())
    }

    /// Creates or changes all groups.
    pub(crate) fn set_groups_enabled(&self, is_enabled: bool) -> Result<()> {
        for name in [TOPICS[0].1, TOPICS[2].1].into_iter().flatten().chain([requests::GROUP]) {
            let group =
                json!({ "groupName": name, "retryQueueNums": RETRY_QUEUES, "consumeEnable": is_enabled })
                    .to_string();
            (0..2).try_for_each(|broker| {
                self.request(broker, UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group)
            })?;
        }
        Ok(())
    }

    /// Resets a group to `offset` in queue 0 or, with `None`, to the end of all queues.
    pub(crate) fn reset_offset(
        &self,
        broker: usize,
        (group, topic): (&str, &str),
        offset: Option<i64>,
    ) -> Result<()> {
        let (queue, offset) = (if offset.is_some() { "0" } else { "-1" }, offset.unwrap_or(-1).to_string());
        let place = [("queueId", queue), ("offset", &offset), ("timestamp", "-1")];
        let fields = [[("group", group), ("topic", topic), ("isForce", "true")], place].concat();
        self.request(broker, INVOKE_BROKER_TO_RESET_OFFSET, &fields, "")
    }

    /// Tells the producers to send `units` more units of messages, spread over `time`. Returns at once.
    pub(crate) fn send(&mut self, units: usize, time: Duration) -> Result<()> {
        self.due += units * UNIT + 2 * units.div_ceil(UNITS_PER_TRANSACTION);
        Ok(self.process(Application::LongLived).tell(&format!("{units} {}", time.as_secs()))?)
    }

    /// Lets the replaced service begin `count` transactions, and kills it while they are open.
    pub(crate) fn orphan_transactions(&mut self, count: usize) -> Result<()> {
        self.due += count;
        self.process(Application::Replaced).tell(&count.to_string())?;
        self.wait_for_receipts()?;
        self.kill(Application::Replaced)
    }

    pub(crate) fn wait_for_receipts(&mut self) -> Result<()> {
        self.wait("missing receipts and replies", |Self { due, ledger, .. }| {
            Ok(*due - ledger.receipts - ledger.transactions - ledger.replies)
        })
    }

    pub(crate) fn drain(&mut self) -> Result<()> {
        let unfinished = self.ledger.unfinished();
        self.note(format!("waiting for {unfinished} unfinished messages"));
        self.wait("unfinished messages", |it| Ok(it.ledger.unfinished()))
    }

    /// Samples the long-lived service's resource use for five seconds, once it owns a third of each group's
    /// queues.
    pub(crate) fn measure(&mut self) -> Result<Resources> {
        let shares = [("mixed", 4 * QUEUES), ("keyed", 2 * QUEUES)]
            .map(|(group, queues)| (group, (queues + 2 * RETRY_QUEUES) / 3));
        self.ledger.samples.clear();
        self.wait("missing samples at an even division", |Self { ledger, .. }| {
            if shares.iter().any(|(group, share)| ledger.shares[&format!("{group}.{LONG_LIVED}")] != *share) {
                ledger.samples.clear();
            }
            Ok(SAMPLES.saturating_sub(ledger.samples.len()))
        })?;
        let resources = Resources::median(&self.ledger.samples);
        self.note(format!("the service holds: {resources}"));
        Ok(resources)
    }

    pub(crate) fn read_store(&mut self) -> Result<()> {
        self.note("reading the store");
        self.record(&self.cluster.list(&TOPICS.map(|(topic, _)| topic))?)?;
        self.records.add_answered_checks(&mut self.ledger)
    }

    /// Reads the dead letters of the unordered groups. Ordered groups never dead-letter a message.
    pub(crate) fn read_dead_letters(&mut self) -> Result<()> {
        self.wait("missing dead letters", |it| {
            for group in TOPICS[0].1 {
                for letter in it.cluster.dead_letters(group)? {
                    it.record(&format!("dead {} {group}", letter.msg_id))?;
                }
            }
            Ok(it.ledger.missing_dead_letters())
        })
    }

    /// Reads the applications' output until `count` returns zero. Only a lack of progress is an error, so a
    /// slow machine just takes longer.
    fn wait(&mut self, what: &str, count: impl Fn(&mut Self) -> Result<usize>) -> Result<()> {
        let (mut least, mut since) = (usize::MAX, Instant::now());
        loop {
            self.processes
                .values_mut()
                .try_for_each(|process| self.records.add(&mut self.ledger, &process.new_lines()))?;
            match count(self)? {
                0 => return Ok(()),
                left if left < least => (least, since) = (left, Instant::now()),
                left => ensure!(since.elapsed() < self.patience, "no progress with {left} {what}"),
            }
            for (application, process) in &mut self.processes {
                // The original error would include the process's entire output.
                ensure!(process.check_running().is_ok(), "{application:?} has ended");
            }
            sleep(Duration::from_millis(250));
        }
    }

    fn request(&self, broker: usize, code: i32, fields: &[(&str, &str)], body: &str) -> Result<()> {
        let request = || self.cluster.request(broker, code, fields, body).map_err(|error| error.to_string());
        wait_for("a request of the operator", self.patience, request)?;
        Ok(())
    }
}

/// The queues of a topic at a broker.
pub(crate) const QUEUES: usize = 6;
/// One retry queue per member, so that the size of a member's share does not depend on its id.
const RETRY_QUEUES: usize = 3;
pub(crate) const READ: &str = "4";
pub(crate) const READ_WRITE: &str = "6";
const SAMPLES: usize = 21;

// Names from Apache's `RequestCode`.
const UPDATE_AND_CREATE_TOPIC: i32 = 17;
const UPDATE_AND_CREATE_SUBSCRIPTIONGROUP: i32 = 200;
const INVOKE_BROKER_TO_RESET_OFFSET: i32 = 222;

const BROKER_SETTINGS: [(&str, &str); 6] = [
    ("flushDiskType", "SYNC_FLUSH"),
    // A topic with keys would otherwise spread to the other broker while its own is down.
    ("autoCreateTopicEnable", "false"),
    ("timerWheelEnable", "true"),
    // After a kill, the broker replays the POP records since the last flush.
    ("timerFlushIntervalMs", "5000"),
    ("registerNameServerPeriod", "10000"),
    ("mappedFileSizeConsumeQueue", "6000000"),
];

const BROKER_LOG: &str = r#"<configuration>
  <appender name="file" class="org.apache.rocketmq.logging.ch.qos.logback.core.FileAppender">
    <file>FILE</file>
    <encoder><pattern>%d %p %t %m%n</pattern></encoder>
  </appender>
  <root level="WARN"><appender-ref ref="file"/></root>
</configuration>
"#;
