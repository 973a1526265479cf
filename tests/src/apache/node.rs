//! A name server, broker or proxy: its configuration, port and process.

use std::{
    collections::BTreeSet,
    fs,
    hash::{BuildHasher, RandomState},
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use serde_json::{Value, json};

use super::{
    distribution::Distribution,
    error::HarnessError,
    jvm,
    process::{Process, watched},
    wait::{CheckFailed, wait_until},
};
use crate::relay;

/// The configuration of a broker.
#[derive(Clone, Debug)]
pub struct BrokerSpec {
    name: String,
    settings: Vec<(String, String)>,
    files: Vec<(String, String)>,
    options: Vec<String>,
    is_in_proxy: bool,
    timer_slack: Duration,
}

impl BrokerSpec {
    /// A master with settings for tests: small files, no timer wheel, and long timeouts for a slow machine.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        let (settings, files, options) = Default::default();
        Self { name: name.into(), settings, files, options, is_in_proxy: false, timer_slack: Duration::ZERO }
    }

    /// Adds a setting to the configuration file, such as `autoCreateTopicEnable` and `false`.
    #[must_use]
    pub fn with(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((key.into(), value.into()));
        self
    }

    /// Adds a file to the home of the broker, such as `conf/plain_acl.yml`.
    #[must_use]
    pub fn with_file(mut self, path: impl Into<String>, text: impl Into<String>) -> Self {
        self.files.push((path.into(), text.into()));
        self
    }

    /// Adds JVM options, such as `-Dtls.server.mode=enforcing`.
    #[must_use]
    pub fn with_options(mut self, options: impl IntoIterator<Item = String>) -> Self {
        self.options.extend(options);
        self
    }

    /// Lets the broker's timers fire up to `slack` late. This saves CPU time: an idle broker handles several
    /// thousand timer events per second, which use up to a seventh of a core. In exchange, it indexes and
    /// delivers messages up to `slack` later.
    #[must_use]
    pub fn with_timer_slack(self, slack: Duration) -> Self {
        Self { timer_slack: slack, ..self }
    }

    /// Makes the broker keep the state of POP in RocksDB, which needs version 5.3.3 or later.
    #[must_use]
    pub fn with_pop_in_rocksdb(self) -> Self {
        self.with("popConsumerKVServiceInit", "true").with("popConsumerKVServiceEnable", "true")
    }

    /// Makes the broker advertise the address of its [`Relay`](relay::Relay), so that all clients connect
    /// through the relay. The caller opens the relay. The harness's own requests bypass it.
    #[must_use]
    pub fn behind_relay(self) -> Self {
        self.with("brokerIP1", relay::IP.to_string())
    }

    /// Runs this broker inside a local-mode proxy. Also returns the proxy's remoting address, which starts
    /// listening some time after the broker's.
    #[must_use]
    pub fn in_proxy(self) -> (Self, SocketAddr) {
        let address = (Ipv4Addr::LOCALHOST, free_port(Ipv4Addr::LOCALHOST)).into();
        let settings = proxy_settings("local", address).to_string();
        (Self { is_in_proxy: true, ..self }.with_file("conf/rmq-proxy.json", settings), address)
    }

    /// Three such brokers that elect their master with DLedger, which needs no controller.
    #[must_use]
    pub fn dledger_group(self) -> Vec<Self> {
        let (ids, ip) = (["n0", "n1", "n2"], Ipv4Addr::LOCALHOST);
        let peers = ids.map(|id| format!("{id}-{ip}:{}", free_port(ip))).join(";");
        let broker =
            self.with("enableDLegerCommitLog", "true").with("dLegerGroup", "g").with("dLegerPeers", peers);
        ids.map(|id| broker.clone().with("dLegerSelfId", id)).into()
    }
}

/// A running process of the cluster, and everything that is needed to restart it.
#[derive(Debug)]
pub(crate) struct Node {
    config: NodeConfig,
    address: SocketAddr,
    process: Process,
}

impl Node {
    /// Starts a name server.
    pub(crate) fn name_server(
        distribution: &Distribution,
        folder: PathBuf,
        program: &'static NodeProgram,
        options: &[String],
    ) -> Result<Self, HarnessError> {
        let class_path = distribution.of_name_server()?.class_path();
        let (settings, files, options) = (Vec::new(), Vec::new(), options.to_vec());
        NodeConfig { folder, settings, files, options, class_path, program, timer_slack: Duration::ZERO }
            .start()
    }

    /// Starts a broker that registers with all `name_servers`, which are separated by semicolons.
    pub(crate) fn broker(
        distribution: &Distribution,
        folder: PathBuf,
        spec: &BrokerSpec,
        name_servers: &str,
    ) -> Result<Self, HarnessError> {
        let store = folder.join("store");
        let fixed = [
            ("brokerClusterName", CLUSTER_NAME.to_owned()),
            ("brokerName", spec.name.clone()),
            ("namesrvAddr", name_servers.to_owned()),
            ("storePathRootDir", store.display().to_string()),
            ("storePathCommitLog", store.join("commitlog").display().to_string()),
        ];
        let settings = fixed.iter().map(|(key, value)| (*key, value.as_str())).chain(BROKER_SETTINGS);
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let settings = settings.chain(spec.settings.iter().cloned()).collect();
        let (files, mut options) = (spec.files.clone(), spec.options.clone());
        let (class_path, program) = if spec.is_in_proxy {
            options.push(format!("-Drocketmq.namesrv.addr={name_servers}"));
            (distribution.proxy_class_path()?, &BROKER_IN_PROXY)
        } else {
            (distribution.class_path(), &BROKER)
        };
        NodeConfig { folder, settings, files, options, class_path, program, timer_slack: spec.timer_slack }
            .start()
    }

    /// Starts a proxy in cluster mode for the brokers of `name_servers`, which are separated by semicolons.
    pub(crate) fn proxy(
        distribution: &Distribution,
        folder: PathBuf,
        name_servers: &str,
        settings: &[(&str, &str)],
    ) -> Result<Self, HarnessError> {
        let class_path = distribution.proxy_class_path()?;
        let (properties, settings): (Vec<_>, Vec<_>) =
            settings.iter().copied().partition(|(key, _)| key.contains('.'));
        let settings = settings.into_iter().chain([("namesrvAddr", name_servers)]);
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let properties = properties.into_iter().chain([("rocketmq.namesrv.addr", name_servers)]);
        let options = properties.map(|(key, value)| format!("-D{key}={value}")).collect();
        NodeConfig {
            folder,
            settings,
            files: Vec::new(),
            options,
            class_path,
            program: &PROXY,
            timer_slack: Duration::ZERO,
        }
        .start()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Restarts the process with the same files at `address`, and waits until `ready` succeeds.
    pub(crate) fn restart(
        &mut self,
        address: NewAddress,
        ready: impl Fn(SocketAddr) -> Result<(), String>,
    ) -> Result<(), HarnessError> {
        for _ in 0..MAX_STARTS {
            if let NewAddress::AnotherPortOf(ip) = address {
                // The old process still holds its port, so the new port is different.
                self.address = (ip, free_port(ip)).into();
            }
            self.process.kill()?;
            self.process = self.config.spawn(self.address)?;
            match self.wait_for_start(&ready)? {
                Start::Ready => return Ok(()),
                Start::Failed => {}
            }
        }
        Err(HarnessError::NotStarted { starts: MAX_STARTS, output: self.process.output() })
    }

    /// Waits until `ready` succeeds. After one of the [`PASSING_FAILURES`], the node is started again on
    /// another port.
    pub(crate) fn wait_until_ready(
        mut self,
        ready: impl Fn(SocketAddr) -> Result<(), String>,
    ) -> Result<Self, HarnessError> {
        let mut starts = 1;
        while let Start::Failed = self.wait_for_start(&ready)? {
            if starts == MAX_STARTS {
                return Err(HarnessError::NotStarted { starts, output: self.process.output() });
            }
            drop(self.process);
            (self, starts) = (self.config.start()?, starts + 1);
        }
        Ok(self)
    }

    fn wait_for_start(
        &mut self,
        ready: impl Fn(SocketAddr) -> Result<(), String>,
    ) -> Result<Start, HarnessError> {
        let (address, program) = (self.address, self.config.program);
        let check = || {
            // Check the status first, so that an exited process's output is complete.
            let running = self.process.check_running();
            let output = self.process.output();
            if PASSING_FAILURES.iter().any(|failure| output.contains(failure)) {
                return Ok(Start::Failed);
            }
            running?;
            ready(address)
                .map(|()| Start::Ready)
                .map_err(|state| CheckFailed::NotYet(format!("{state}\n{output}")))
        };
        wait_until(|| format!("start of the {} at {address}", program.name), START_LIMIT, check)
    }
}

/// The address of a restarted node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NewAddress {
    Same,
    AnotherPortOf(Ipv4Addr),
}

enum Start {
    Ready,
    /// The start failed with one of the transient [`PASSING_FAILURES`].
    Failed,
}

#[derive(Clone, Debug)]
struct NodeConfig {
    folder: PathBuf,
    settings: Vec<(String, String)>,
    files: Vec<(String, String)>,
    options: Vec<String>,
    class_path: String,
    program: &'static NodeProgram,
    timer_slack: Duration,
}

impl NodeConfig {
    fn start(self) -> Result<Node, HarnessError> {
        let address = (Ipv4Addr::LOCALHOST, free_port(Ipv4Addr::LOCALHOST)).into();
        let process = self.spawn(address)?;
        Ok(Node { address, process, config: self })
    }

    fn spawn(&self, address: SocketAddr) -> Result<Process, HarnessError> {
        let machine = self
            .prepare(address)
            .map_err(HarnessError::io(|| format!("write the files of {:?}", self.folder)))?;
        let mut command = watched("java");
        command
            .env("ROCKETMQ_HOME", &self.folder)
            .env("TIMER_SLACK_NS", self.timer_slack.as_nanos().to_string())
            .args(self.program.memory)
            // By default a server generates a TLS key, which takes longer than the rest of its startup. Later
            // options override this.
            .arg("-Dtls.server.mode=disabled")
            .args(machine)
            // Java takes the last value of an option, so these override the defaults of the tests.
            .args(&self.options);
        command.args([self.program.class, self.program.settings_flag]).arg(self.folder.join(SETTINGS));
        Process::spawn("java", command, &self.folder)
    }

    /// Writes the configuration files, and returns the arguments for Java.
    fn prepare(&self, address: SocketAddr) -> io::Result<Vec<String>> {
        let machine = jvm::arguments(&self.folder, &self.class_path)?;
        fs::write(self.folder.join(SETTINGS), (self.program.settings_file)(self, address))?;
        for (path, text) in &self.files {
            fs::write(self.folder.join(path), text)?;
        }
        Ok(machine)
    }

    fn properties(&self, address: SocketAddr) -> String {
        // Name servers ignore the settings of brokers.
        let ip = ["bindAddress", "brokerIP1", "brokerIP2"].map(|key| format!("{key}={}\n", address.ip()));
        let settings = self.settings.iter().map(|(key, value)| format!("{key}={value}\n"));
        let port = format!("listenPort={}\n", address.port());
        ip.into_iter().chain(settings).chain([port]).collect()
    }

    fn controller_properties(&self, address: SocketAddr) -> String {
        let (peer, store) = (controller_address(address), self.folder.join("controller"));
        format!(
            "{}enableControllerInNamesrv=true\ncontrollerDLegerGroup=g\ncontrollerDLegerSelfId=n0\n\
             controllerDLegerPeers=n0-{peer}\ncontrollerStorePath={}\nmappedFileSize=16777216\n",
            self.properties(address),
            store.display(),
        )
    }

    fn proxy_json(&self, address: SocketAddr) -> String {
        let mut settings = proxy_settings("cluster", address);
        for (key, value) in &self.settings {
            settings[key] = value.as_str().into();
        }
        settings.to_string()
    }
}

#[derive(Debug)]
pub(crate) struct NodeProgram {
    name: &'static str,
    class: &'static str,
    memory: &'static [&'static str],
    settings_flag: &'static str,
    settings_file: fn(&NodeConfig, SocketAddr) -> String,
}

/// The settings of a proxy with the remoting port `address`.
fn proxy_settings(mode: &str, address: SocketAddr) -> Value {
    let mut settings = json!({
        "proxyMode": mode, "rocketMQClusterName": CLUSTER_NAME, "enablePrintJstack": false,
        "transactionHeartbeatPeriodSecond": 1,
        "localServeAddr": address.ip(), "remotingAccessAddr": address.ip(),
        "remotingListenPort": address.port(), "grpcServerPort": address.port() + 1,
    });
    // A slow machine must not trigger flow control.
    for queue in ["Send", "Pull", "Heartbeat", "UpdateOffset", "TopicRoute", "Default"] {
        settings[format!("remotingWaitTimeMillsIn{queue}Queue")] = 30_000.into();
    }
    settings
}

/// The address of the controller in a name server.
pub(crate) fn controller_address(name_server: SocketAddr) -> SocketAddr {
    (name_server.ip(), name_server.port() + 1).into()
}

/// Returns a free port on `ip`. The other ports that a broker uses are also free: `port - 2` for its second
/// listener, and `port + 1` for its replicas. The port is outside the ephemeral range, where an outgoing
/// connection could take it while the broker is down. For the same reason, and because a broker binds its
/// ports only seconds later, this process never returns a port twice.
fn free_port(ip: Ipv4Addr) -> u16 {
    static RETURNED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut returned = RETURNED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        // The standard library has no other source of random numbers.
        let random = RandomState::new().hash_one(()) % u64::from(PORTS);
        let port = FIRST_PORT + u16::try_from(random).expect("it is below a number of 16 bits");
        let ports = [port - 2, port, port + 1];
        if ports.iter().all(|port| !returned.contains(port) && TcpListener::bind((ip, *port)).is_ok()) {
            returned.extend(ports);
            return port;
        }
    }
}

pub(crate) const NAME_SERVER: NodeProgram = NodeProgram {
    name: "name server",
    class: "org.apache.rocketmq.namesrv.NamesrvStartup",
    memory: &["-Xmx32m"],
    settings_flag: "-c",
    settings_file: NodeConfig::properties,
};

/// A name server with a controller.
pub(crate) const CONTROLLER: NodeProgram =
    NodeProgram { memory: &["-Xmx128m"], settings_file: NodeConfig::controller_properties, ..NAME_SERVER };

const BROKER: NodeProgram = NodeProgram {
    name: "broker",
    class: "org.apache.rocketmq.broker.BrokerStartup",
    memory: &["-Xms32m", "-Xmx768m", "-XX:MaxDirectMemorySize=768m"],
    settings_flag: "-c",
    settings_file: NodeConfig::properties,
};

const PROXY: NodeProgram = NodeProgram {
    name: "proxy",
    class: "org.apache.rocketmq.proxy.ProxyStartup",
    memory: &["-Xms64m", "-Xmx384m"],
    settings_flag: "-pc",
    settings_file: NodeConfig::proxy_json,
};

/// A proxy in local mode. It finds its own settings in its home.
const BROKER_IN_PROXY: NodeProgram = NodeProgram { class: PROXY.class, settings_flag: "-bc", ..BROKER };

/// Each broker also has a topic of this name.
pub(crate) const CLUSTER_NAME: &str = "c1";

const BROKER_SETTINGS: [(&str, &str); 11] = [
    ("brokerId", "0"),
    ("mappedFileSizeCommitLog", "67108864"),
    ("mappedFileSizeConsumeQueue", "60000"),
    // The timer wheel's files would double the memory use.
    ("timerWheelEnable", "false"),
    // If the timer wheel is enabled, an idle broker would scan all of it every second, which uses a fifth of
    // a core.
    ("timerFlushIntervalMs", "60000"),
    // A slow machine must not trigger flow control: by default, a broker refuses requests that have waited
    // for 200 ms to 5 s.
    ("brokerFastFailureEnable", "false"),
    ("osPageCacheBusyTimeOutMills", "30000"),
    // The default of version 5. Version 4 closes its connection after 6 s, and the name server then forgets
    // the broker.
    ("registerBrokerTimeoutMills", "24000"),
    // A thread of version 5 spins for this time after the start, by default 10 s.
    ("transactionMetricFlushInterval", "500"),
    // In 5.5.0, a thread spins whenever the last commit or rollback is older than this interval. With the
    // smallest batch size, the broker still records each decision at once, and so never checks a decided
    // transaction. This does not suit a high transaction rate: the thread can miss a wake-up, and then sleeps
    // for the whole interval.
    ("transactionOpBatchInterval", "86400000"),
    ("transactionOpMsgMaxSize", "1"),
];

const SETTINGS: &str = "node.conf";

const FIRST_PORT: u16 = 10_000;
const PORTS: u16 = 20_000;

const START_LIMIT: Duration = Duration::from_secs(300);
const MAX_STARTS: u32 = 5;
/// The output of transient startup failures: another process took a port, or a proxy's first requests
/// exceeded their fixed 3 s timeout on a busy machine.
const PASSING_FAILURES: [&str; 2] = ["Address already in use", "create system broadcast topic"];
