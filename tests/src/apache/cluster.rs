//! Starts name servers and brokers.

mod clients;
mod controller;
mod faults;
mod proxy;
mod routes;

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use serde_json::json;

pub use self::{faults::Member, proxy::Proxy, routes::QueueData};
use super::{
    distribution::Distribution,
    dump::{Dumped, Reader},
    error::HarnessError,
    node::{BrokerSpec, CONTROLLER, NAME_SERVER, Node},
    process::{Process, watched},
    rpc,
    run_folder::RunFolder,
    wait::wait_until,
};
use crate::relay::Relay;

/// The cluster to start. The default is version 5.5.0 with one name server and one broker, `broker-a`.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// The version of Apache RocketMQ.
    pub version: String,
    /// The number of name servers, at least one. All brokers register with each.
    pub name_servers: usize,
    /// The JVM options for the name servers.
    pub name_server_options: Vec<String>,
    /// Whether the first name server has a controller, which elects a master among the brokers of each name.
    /// Version 4 has none.
    pub has_controller: bool,
    /// The brokers. Those with the same name are a master and its replicas.
    pub brokers: Vec<BrokerSpec>,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            version: "5.5.0".to_owned(),
            name_servers: 1,
            name_server_options: Vec::new(),
            has_controller: false,
            brokers: vec![BrokerSpec::new("broker-a")],
        }
    }
}

/// Running name servers and brokers on loopback, with an empty store at the start. Version 4 also listens on
/// all other addresses, which cannot be configured.
///
/// Dropping the cluster kills its processes and removes their files. The processes are also killed when the
/// process that holds the cluster ends in any way, so a cluster may be in a `static`.
#[derive(Debug)]
pub struct Cluster {
    // The fields are dropped in this order: the folder must be the last one.
    brokers: Vec<Node>,
    name_servers: Vec<Node>,
    reader: Reader,
    folder: RunFolder,
    distribution: Distribution,
}

impl Cluster {
    /// Starts the cluster and waits until all brokers are registered, which takes 5 to 20 seconds.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] includes the output of the process that failed.
    pub fn start(mut spec: ClusterSpec) -> Result<Self, HarnessError> {
        let distribution = Distribution::fetch(&spec.version)?;
        let folder = RunFolder::new()?;
        let start = |number| {
            let folder = folder.path().join(format!("namesrv-{number}"));
            let program = if spec.has_controller && number == 0 { &CONTROLLER } else { &NAME_SERVER };
            Node::name_server(&distribution, folder, program, &spec.name_server_options)
        };
        let name_servers = (0..spec.name_servers).map(start).collect::<Result<Vec<_>, _>>()?;
        let wait = |name_server: Node| name_server.wait_until_ready(check_name_server);
        let name_servers = name_servers.into_iter().map(wait).collect::<Result<Vec<_>, _>>()?;
        let addresses: Vec<_> = name_servers.iter().map(Node::address).collect();
        if spec.has_controller {
            spec.brokers = controller::controlled(spec.brokers, addresses[0])?;
        }
        let list = list(&addresses);
        let start = |(number, broker)| {
            let folder = folder.path().join(format!("broker-{number}"));
            Node::broker(&distribution, folder, broker, &list)
        };
        let brokers = spec.brokers.iter().enumerate().map(start).collect::<Result<Vec<_>, _>>()?;
        let wait = |broker: Node| broker.wait_until_ready(|address| check_registered(&addresses, address));
        let brokers = brokers.into_iter().map(wait).collect::<Result<Vec<_>, _>>()?;
        let reader = Reader::new(distribution.clone(), folder.path().join("dump"));
        let cluster = Self { brokers, name_servers, reader, folder, distribution };
        cluster.wait_for_registration()?;
        Ok(cluster)
    }

    /// The address of the first name server.
    #[must_use]
    pub fn namesrv(&self) -> SocketAddr {
        self.name_servers[0].address()
    }

    /// The addresses of all name servers, in the order of their start.
    #[must_use]
    pub fn name_servers(&self) -> Vec<SocketAddr> {
        self.name_servers.iter().map(Node::address).collect()
    }

    /// The addresses of all brokers, in the order of [`ClusterSpec::brokers`].
    #[must_use]
    pub fn brokers(&self) -> Vec<SocketAddr> {
        self.brokers.iter().map(Node::address).collect()
    }

    /// The process ids of all brokers and name servers.
    #[must_use]
    pub fn process_ids(&self) -> Vec<u32> {
        self.brokers.iter().chain(&self.name_servers).map(Node::process_id).collect()
    }

    /// Starts a client program with the first name server's address and `arguments`. Its output is kept in
    /// the cluster's subfolder `name`, so each program needs a unique name.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it cannot be started.
    pub fn start_client(
        &self,
        name: &str,
        program: &Path,
        arguments: &[&str],
    ) -> Result<Process, HarnessError> {
        self.start_program(name, program, &[&[&*self.namesrv().to_string()], arguments].concat())
    }

    /// Like [`start_client`](Self::start_client), but passes only `arguments`.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it cannot be started.
    pub fn start_program(
        &self,
        name: &str,
        program: &Path,
        arguments: &[&str],
    ) -> Result<Process, HarnessError> {
        let folder = self.folder.path().join(name);
        fs::create_dir(&folder).map_err(HarnessError::io(|| format!("create {folder:?}")))?;
        let mut command = watched(program);
        command.args(arguments);
        Process::spawn(name, command, &folder)
    }

    /// Creates or changes `topic` with `queues` queues on each broker, and waits until all name servers have
    /// that route.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a broker refuses, or if the route is not complete within two minutes.
    pub fn create_topic(&self, topic: &str, queues: u32) -> Result<(), HarnessError> {
        self.create_topic_with(topic, queues, "")
    }

    /// Creates a topic that stores each batch of messages as one record. Version 4 does not support that.
    ///
    /// # Errors
    ///
    /// As [`create_topic`](Self::create_topic).
    pub fn create_topic_of_batches(&self, topic: &str, queues: u32) -> Result<(), HarnessError> {
        self.create_topic_with(topic, queues, "+queue.type=BatchCQ")
    }

    /// Creates a compacted topic. Brokers deliver its messages from a separate log, with their positions in
    /// that log.
    ///
    /// # Errors
    ///
    /// As [`create_topic`](Self::create_topic).
    pub fn create_compacted_topic(&self, topic: &str, queues: u32) -> Result<(), HarnessError> {
        self.create_topic_with(topic, queues, "+cleanup.policy=COMPACTION")
    }

    /// Creates a topic whose `message.type` is `NORMAL`, `FIFO`, `DELAY` or `TRANSACTION`. Only a proxy
    /// enforces the type.
    ///
    /// # Errors
    ///
    /// As [`create_topic`](Self::create_topic).
    pub fn create_typed_topic(
        &self,
        topic: &str,
        queues: u32,
        message_type: &str,
    ) -> Result<(), HarnessError> {
        self.create_topic_with(topic, queues, &format!("+message.type={message_type}"))
    }

    /// Creates a topic with `attributes`, such as `+message.type=FIFO,+reserve.time=48`.
    ///
    /// # Errors
    ///
    /// As [`create_topic`](Self::create_topic).
    pub fn create_topic_with(&self, topic: &str, queues: u32, attributes: &str) -> Result<(), HarnessError> {
        let count = queues.to_string();
        let fields = [
            ("topic", topic),
            ("defaultTopic", "TBW102"),
            ("readQueueNums", &count),
            ("writeQueueNums", &count),
            ("perm", "6"),
            ("topicFilterType", "SINGLE_TAG"),
            ("topicSysFlag", "0"),
            ("order", "false"),
            ("attributes", attributes),
        ];
        for broker in &self.brokers {
            match rpc::call(broker.address(), UPDATE_AND_CREATE_TOPIC, &fields, "") {
                // A replica of version 4 only copies topics from its master, some seconds later.
                Err(HarnessError::Refused { remark, .. }) if remark.contains("from slave broker") => {}
                created => drop(created?),
            }
        }
        self.wait_for_route(topic, |it| {
            (it.read_queue_nums, it.write_queue_nums, it.perm) == (queues, queues, 6)
        })
    }

    /// Creates a static topic whose `queues` queues are assigned round-robin to the brokers. `names` lists
    /// all broker names. Version 4 does not support that.
    ///
    /// # Errors
    ///
    /// As [`create_topic`](Self::create_topic).
    pub fn create_static_topic(
        &self,
        topic: &str,
        names: &[&str],
        queues: usize,
    ) -> Result<(), HarnessError> {
        let count = queues.div_ceil(names.len()).to_string();
        let fields = [
            ("topic", topic),
            ("defaultTopic", "TBW102"),
            ("readQueueNums", &count),
            ("writeQueueNums", &count),
            ("perm", "6"),
            ("topicFilterType", "SINGLE_TAG"),
            ("topicSysFlag", "0"),
            ("order", "false"),
            ("force", "false"),
        ];
        for (number, (broker, name)) in self.brokers.iter().zip(names).enumerate() {
            let queue = |(own, id): (usize, usize)| {
                let item = json!({
                    "gen": 0, "queueId": own, "bname": name, "logicOffset": 0, "startOffset": 0, "endOffset": -1,
                    "timeOfStart": -1, "timeOfEnd": -1,
                });
                (id.to_string(), json!([item]))
            };
            let hosted = (number..queues).step_by(names.len()).enumerate().map(queue);
            let mapping = json!({
                "topic": topic, "scope": "__global__", "totalQueues": queues, "bname": name, "epoch": 1,
                "dirty": false, "hostedQueues": hosted.collect::<serde_json::Map<_, _>>(),
            });
            rpc::call(broker.address(), UPDATE_AND_CREATE_STATIC_TOPIC, &fields, &mapping.to_string())?;
        }
        self.wait_for_route(topic, |_| true)
    }

    /// Creates the consumer group `name` on each broker. A broker also does this when the first consumer
    /// connects.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a broker refuses.
    pub fn create_group(&self, name: &str) -> Result<(), HarnessError> {
        let group = json!({ "groupName": name }).to_string();
        self.brokers.iter().try_for_each(|broker| {
            rpc::call(broker.address(), UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group).map(drop)
        })
    }

    /// Resets the consumer group `name` to `offset` in a queue of `topic`, even while its consumers are
    /// running. Version 4 does not support that.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a broker refuses.
    pub fn reset_offset(&self, name: &str, topic: &str, queue: u32, offset: i64) -> Result<(), HarnessError> {
        let (queue, offset) = (queue.to_string(), offset.to_string());
        let fields = [
            ("group", name),
            ("topic", topic),
            ("queueId", &queue),
            ("offset", &offset),
            ("timestamp", "0"),
            ("isForce", "true"),
        ];
        self.brokers.iter().try_for_each(|broker| {
            rpc::call(broker.address(), INVOKE_BROKER_TO_RESET_OFFSET, &fields, "").map(drop)
        })
    }

    /// Waits until each broker has received a heartbeat of the producer group `name`.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a broker receives no heartbeat within two minutes.
    pub fn wait_for_heartbeat(&self, name: &str) -> Result<(), HarnessError> {
        let fields = [("producerGroup", name)];
        self.brokers().into_iter().try_for_each(|broker| {
            let known = || Ok(text(rpc::call(broker, GET_PRODUCER_CONNECTION_LIST, &fields, "")).map(drop)?);
            wait_until(|| format!("heartbeat of {name} at the broker at {broker}"), LIMIT, known)
        })
    }

    /// Waits until all brokers are registered at the same time. A broker whose registration timed out is
    /// missing until it registers again.
    fn wait_for_registration(&self) -> Result<(), HarnessError> {
        let (name_servers, brokers) = (self.name_servers(), self.brokers());
        let registered =
            || Ok(brokers.iter().try_for_each(|&broker| check_registered(&name_servers, broker))?);
        wait_until(|| "registration of all brokers".to_owned(), LIMIT, registered)
    }

    /// Waits until all acknowledged messages can be read, and are counted by the offsets of their queues.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a broker is not registered or has not indexed its log within two minutes.
    pub fn wait_for_index(&self) -> Result<(), HarnessError> {
        let name_servers = self.name_servers();
        self.brokers().into_iter().try_for_each(|broker| {
            let readable = || Ok(check_registered(&name_servers, broker).and_then(|()| check_index(broker))?);
            wait_until(|| format!("index of the broker at {broker}"), LIMIT, readable)
        })
    }

    /// Reads all messages of `topic` with Apache's Java consumer, in the order of brokers, queues and
    /// offsets, including every message that was acknowledged before the call.
    ///
    /// # Errors
    ///
    /// As [`wait_for_index`](Self::wait_for_index), or if the consumer fails.
    pub fn dump(&self, topic: &str) -> Result<Vec<Dumped>, HarnessError> {
        self.wait_for_index()?;
        self.reader.dump(self.namesrv(), topic)
    }

    /// A compact [`dump`](Self::dump) for large topics: one line
    /// `stored <id> <topic> <body length> <broker> <queue> <offset>` per message.
    ///
    /// # Errors
    ///
    /// As [`dump`](Self::dump).
    pub fn list(&self, topics: &[&str]) -> Result<String, HarnessError> {
        self.wait_for_index()?;
        self.reader.read(self.namesrv(), "brief", topics)
    }

    /// Kills the cluster, and moves its files and those of its clients to `folder`.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if `folder` is not empty, or is on another file system.
    pub fn keep(self, folder: &Path) -> Result<(), HarnessError> {
        drop((self.brokers, self.name_servers, self.reader));
        let moved = fs::create_dir_all(folder).and_then(|()| fs::rename(self.folder.path(), folder));
        moved.map_err(HarnessError::io(|| format!("move the files of the cluster to {folder:?}")))
    }

    /// Reads the dead letters of the consumer group `name`.
    ///
    /// # Errors
    ///
    /// As [`dump`](Self::dump).
    pub fn dead_letters(&self, name: &str) -> Result<Vec<Dumped>, HarnessError> {
        let topic = format!("%DLQ%{name}");
        match rpc::call(self.namesrv(), GET_ROUTEINFO_BY_TOPIC, &[("topic", &topic)], "") {
            Err(HarnessError::Refused { code: TOPIC_NOT_EXIST, .. }) => Ok(Vec::new()),
            route => route.and_then(|_| self.dump(&topic)),
        }
    }
}

/// Checks that the name server responds.
fn check_name_server(name_server: SocketAddr) -> Result<(), String> {
    text(rpc::call(name_server, GET_BROKER_CLUSTER_INFO, &[], "")).map(drop)
}

/// Checks that the broker responds.
fn check_broker(broker: SocketAddr) -> Result<(), String> {
    text(rpc::call(broker, GET_BROKER_RUNTIME_INFO, &[], "")).map(drop)
}

/// Checks that all stored messages can be read. The error is the state of the broker.
fn check_index(broker: SocketAddr) -> Result<(), String> {
    let info = text(rpc::call(broker, GET_BROKER_RUNTIME_INFO, &[], ""))?;
    if info.contains(r#""dispatchBehindBytes":"0""#) { Ok(()) } else { Err(info) }
}

/// Checks that the broker is registered with all name servers. The error is the table of registered brokers,
/// which is not valid JSON because it has numbers as keys.
fn check_registered(name_servers: &[SocketAddr], broker: SocketAddr) -> Result<(), String> {
    name_servers.iter().try_for_each(|&name_server| {
        let table = text(rpc::call(name_server, GET_BROKER_CLUSTER_INFO, &[], ""))?;
        if lists_broker(&table, broker) { Ok(()) } else { Err(table) }
    })
}

fn text(response: Result<Vec<u8>, HarnessError>) -> Result<String, String> {
    response.map(|body| String::from_utf8_lossy(&body).into_owned()).map_err(|error| error.to_string())
}

fn list(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(";")
}

/// Whether a name server's response contains the address of the broker or of its relay.
fn lists_broker(response: &str, broker: SocketAddr) -> bool {
    [broker, Relay::address(broker)].iter().any(|&address| response.contains(&quoted(address)))
}

fn quoted(address: SocketAddr) -> String {
    format!("\"{address}\"")
}

// Names from Apache's `RequestCode`.
const UPDATE_AND_CREATE_TOPIC: i32 = 17;
const GET_BROKER_RUNTIME_INFO: i32 = 28;
const GET_ROUTEINFO_BY_TOPIC: i32 = 105;
const GET_BROKER_CLUSTER_INFO: i32 = 106;
const UPDATE_AND_CREATE_SUBSCRIPTIONGROUP: i32 = 200;
const GET_PRODUCER_CONNECTION_LIST: i32 = 204;
const INVOKE_BROKER_TO_RESET_OFFSET: i32 = 222;
const UPDATE_AND_CREATE_STATIC_TOPIC: i32 = 513;

// From Apache's `ResponseCode`.
const TOPIC_NOT_EXIST: i32 = 17;

const LIMIT: Duration = Duration::from_secs(120);
