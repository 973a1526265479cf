//! A consumer group under traffic, whose members are other processes: `consumer-process`, `GroupMembers.java`
//! and `member.go`.
//!
//! [`rocketmq_tests::member`] describes what they do and print.

mod history;
mod traffic;

use std::{collections::BTreeMap, net::SocketAddr, path::Path, thread, time::Duration};

use rocketmq_tests::{
    apache::{Cluster, Process, wait_for},
    member::{MAX_ATTEMPTS, now},
};
use tokio::runtime::Runtime;

pub(crate) use self::{history::Counts, traffic::Load};
use self::{history::History, traffic::Traffic};

/// How members process the messages of a queue. Java has its orderly listener for both kinds of order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Concurrent,
    Ordered,
    ByKey,
}

/// The program of a member. The member with the first id gets the retry queue.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Program {
    Rust,
    JavaWithFirstId,
    JavaWithLastId,
    #[cfg(feature = "slow")]
    Go,
}

/// A cluster, and the address that members use as their name server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Server<'a> {
    pub(crate) name: &'static str,
    pub(crate) cluster: &'a Cluster,
    pub(crate) address: SocketAddr,
}

impl<'a> Server<'a> {
    pub(crate) fn direct(name: &'static str, cluster: &'a Cluster) -> Self {
        Self { name, cluster, address: cluster.namesrv() }
    }
}

/// A running group. All methods block.
pub(crate) struct GroupRun {
    pub(crate) group: String,
    pub(crate) history: History,
    pub(crate) mode: Mode,
    address: String,
    traffic: Traffic,
    /// By the name of the member, except for [`JVM`].
    processes: BTreeMap<String, Process>,
    joined: usize,
}

impl GroupRun {
    /// Creates the topics. The traffic begins when the first members have divided the queues, so that their
    /// start counts no duplicates.
    pub(crate) fn start(server: Server<'_>, name: &str, mode: Mode, load: Load) -> Self {
        let group = format!("{name}-{mode:?}-{}", server.name);
        Self {
            traffic: Traffic::new(server.cluster, &group, load),
            history: History::default(),
            group,
            address: server.address.to_string(),
            mode,
            processes: BTreeMap::new(),
            joined: 0,
        }
    }

    /// Starts a member, and returns its name, such as `java-3`.
    pub(crate) fn join(&mut self, cluster: &Cluster, program: Program) -> String {
        self.joined += 1;
        let member = match program {
            Program::Rust => self.spawn(cluster, "rust", Path::new(env!("CARGO_BIN_EXE_consumer-process"))),
            Program::JavaWithFirstId => self.join_java(cluster, "0.0.0.0"),
            Program::JavaWithLastId => self.join_java(cluster, "99.99.99.99"),
            #[cfg(feature = "slow")]
            Program::Go => {
                let program = rocketmq_tests::apache::go_program(
                    &Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/go/member.go"),
                );
                self.spawn(cluster, "go", &program.unwrap_or_else(|error| panic!("{error}")))
            }
        };
        self.history.members.insert(member.clone());
        member
    }

    /// Shuts a member down, and waits for that.
    pub(crate) fn leave(&mut self, member: &str) {
        let asked = match self.processes.get_mut(member) {
            Some(process) => process.terminate(),
            None => self.process(JVM).tell(&format!("leave {member}")),
        };
        asked.unwrap_or_else(|error| panic!("{error}"));
        self.wait("shutdown", |history| {
            if history.members.contains(member) { Err(format!("{member} runs")) } else { Ok(()) }
        });
        // The log says why messages are repeated, which only the end of the run shows.
        if let Some(log) = self.processes.remove(member).map(|it| it.log()).filter(|log| !log.is_empty()) {
            eprintln!("log of {member} in {}:\n{log}", self.group);
            // All members have the same filters, in the spelling of their language.
            assert!(!log.contains("would take"), "{member} has waited for another member");
        }
    }

    pub(crate) fn process(&mut self, member: &str) -> &mut Process {
        self.processes.get_mut(member).expect("the member has a process")
    }

    /// Waits until each queue has one owner, who alone gets its new messages.
    pub(crate) fn settle(&mut self) {
        self.wait("even division", |history| history.owners().map(drop));
        self.traffic.start();
        let since = now();
        self.wait("single owner of each queue", |history| history.check_settled(since));
    }

    /// Follows the traffic and the members until `check` succeeds.
    pub(crate) fn wait(&mut self, what: &str, check: impl Fn(&History) -> Result<(), String>) {
        let waited = wait_for(what, LIMIT, || {
            self.history.sent.extend(self.traffic.receipts());
            for (name, process) in &mut self.processes {
                let running = process.check_running().is_ok();
                process.new_lines().lines().for_each(|line| self.history.record(line));
                let needed = name == JVM || self.history.members.contains(name);
                assert!(running || !needed, "{}: {name} has ended", self.group);
            }
            check(&self.history)
        });
        waited.unwrap_or_else(|error| panic!("{}: {error}", self.group));
    }

    /// Ends the traffic and the members, checks what became of each message, and prints the counts.
    pub(crate) fn finish(mut self, cluster: &Cluster) -> Counts {
        self.traffic.stop();
        self.wait("end of all messages", History::check_finished);
        for member in self.history.members.clone() {
            self.leave(&member);
        }
        let audit = self.history.audit(&self.group);
        Runtime::new().expect("threads can be started").block_on(audit.assert_complete(cluster));
        let dead = cluster.dead_letters(&self.group).unwrap_or_else(|error| panic!("{error}"));
        let checked = self.history.check(self.mode, &dead);
        let counts = checked.unwrap_or_else(|finding| panic!("{}: {finding}", self.group));
        println!("{}: {counts}", self.group);
        counts
    }

    fn spawn(&mut self, cluster: &Cluster, language: &str, program: &Path) -> String {
        let (member, mode) = (format!("{language}-{}", self.joined), format!("{:?}", self.mode));
        let arguments = [&self.address, &self.group, "--member", &mode, &member];
        let process = cluster.start_program(&format!("{}-{member}", self.group), program, &arguments);
        self.processes.insert(member.clone(), process.unwrap_or_else(|error| panic!("{error}")));
        member
    }

    fn join_java(&mut self, cluster: &Cluster, ip: &str) -> String {
        let (member, mode) = (format!("java-{}", self.joined), format!("{:?}", self.mode));
        let jvm = self.processes.entry(JVM.to_owned()).or_insert_with(|| {
            let arguments = [&*self.address, &self.group, &mode];
            let jvm = cluster.start_java(&self.group, "GroupMembers", &arguments);
            jvm.unwrap_or_else(|error| panic!("{error}"))
        });
        jvm.tell(&format!("join {member} {ip}")).unwrap_or_else(|error| panic!("{error}"));
        member
    }
}

impl Drop for GroupRun {
    fn drop(&mut self) {
        if thread::panicking() {
            for (name, process) in &self.processes {
                eprintln!("log of {name} in {}:\n{}", self.group, process.log());
            }
        }
    }
}

/// Calls `run` for all items at the same time.
pub(crate) fn side_by_side<T: Send>(items: impl IntoIterator<Item = T>, run: impl Fn(T) + Sync) {
    thread::scope(|scope| {
        for item in items {
            scope.spawn(|| run(item));
        }
    });
}

/// The process of all Java members.
const JVM: &str = "java";
/// The queues of both topics together.
const QUEUES: u32 = 12;
/// A broker drops a silent member after 120 to 130 s.
const LIMIT: Duration = Duration::from_secs(240);
