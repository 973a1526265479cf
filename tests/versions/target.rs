//! The servers at which the checks run.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec, HARNESS_KEY, Proxy, wait_for};
use serde_json::json;

use crate::fixture::PATIENCE;

/// A name server and the broker `broker-a`, with or without a proxy.
pub(crate) struct Target {
    pub(crate) cluster: Cluster,
    pub(crate) version: String,
    pub(crate) release: [u32; 3],
    pub(crate) topology: Topology,
    /// Whether the broker keeps the indexes of its queues in RocksDB.
    /// The same for the state of POP.
    pub(crate) has_pop_in_rocksdb: bool,
}

pub(crate) enum Topology {
    Broker,
    /// The same with access control. Producers and consumers have only the rights of `docs/reference/acl.md`.
    LeastRights,
    /// The same with ACL 1.0, whose accounts are in a file.
    PlainAcl,
    /// Clients use a proxy in cluster mode.
    Proxy(Proxy),
    /// The same with access control.
    ProxyWithAcl(Proxy),
    /// The broker runs inside a proxy with this remoting address. Clients use the name server.
    LocalProxy(SocketAddr),
}

/// An access key and its secret.
pub(crate) type Account = (&'static str, &'static str);

impl Target {
    /// Starts a version, or a named setup: `proxy@5.5.1`, or `proxy` for the default version. `checks` has
    /// the name of each check's topic and group.
    pub(crate) fn start(name: &str, checks: &[String]) -> Result<Self> {
        let (name, version) = match name.split_once('@') {
            Some((setup, version)) => (setup, version.to_owned()),
            None if name.starts_with(char::is_alphabetic) => (name, ClusterSpec::default().version),
            None => (name, name.to_owned()),
        };
        let numbers = version.split('.').map(str::parse).collect::<Result<Vec<_>, _>>();
        let release = numbers.ok().and_then(|numbers| numbers.try_into().ok()).context("not a version")?;
        let (cluster, topology) = match name {
            "proxy" => {
                let cluster = start_cluster(&version, broker())?;
                let proxy = cluster.start_proxy()?;
                (cluster, Topology::Proxy(proxy))
            }
            "proxy-acl" => {
                let cluster = start_cluster(&version, with_access_control(broker()))?;
                create_user(&cluster, APPLICATION, &[("Topic:*", &["All"]), ("Group:*", &["All"])])?;
                create_user(&cluster, GUEST, &[(&format!("Topic:{GUEST_TOPIC}"), &["SUB"])])?;
                let proxy = cluster.start_proxy_with(&PROXY_ACCESS_CONTROL)?;
                (cluster, Topology::ProxyWithAcl(proxy))
            }
            "proxy-local" => {
                let (broker, address) = broker().in_proxy();
                let cluster = start_cluster(&version, broker)?;
                cluster.wait_for_proxy(address)?;
                (cluster, Topology::LocalProxy(address))
            }
            "rocksdb" => {
                let broker = broker().with("storeType", "defaultRocksDB").with_pop_in_rocksdb();
                (start_cluster(&version, broker)?, Topology::Broker)
            }
            "least-rights" | "least-rights-rocksdb" => {
                let broker = if name == "least-rights" { broker() } else { broker().with_pop_in_rocksdb() };
                let cluster = start_cluster(&version, with_access_control(broker))?;
                let rights = ["Topic:*", "Group:*", "Cluster:*"].map(|resource| (resource, &["All"][..]));
                create_user(&cluster, APPLICATION, &rights)?;
                (cluster, Topology::LeastRights)
            }
            "plain-acl" => {
                let broker = broker().with("aclEnable", "true");
                let broker = broker.with_file("conf/plain_acl.yml", plain_accounts(checks));
                (start_cluster(&version, broker)?, Topology::PlainAcl)
            }
            _ => (start_cluster(&version, broker())?, Topology::Broker),
        };
        // Older brokers ignore the settings for that.
        let has_pop_in_rocksdb = name.ends_with("rocksdb") && release >= [5, 3, 2];
        Ok(Self { cluster, version, release, topology, has_pop_in_rocksdb })
    }

    /// The address of the proxy, if clients use it as their name server.
    pub(crate) fn proxy(&self) -> Option<SocketAddr> {
        match &self.topology {
            Topology::Proxy(proxy) | Topology::ProxyWithAcl(proxy) => Some(proxy.address()),
            Topology::Broker | Topology::LeastRights | Topology::PlainAcl | Topology::LocalProxy(_) => None,
        }
    }

    /// The account of the checks, if they need one.
    pub(crate) fn account(&self) -> Option<Account> {
        matches!(self.topology, Topology::ProxyWithAcl(_) | Topology::LeastRights | Topology::PlainAcl)
            .then_some(APPLICATION)
    }

    /// The account of the producers and consumers of the topic and group `name`. For the least rights, it
    /// creates a user.
    pub(crate) fn account_for(&self, name: &str) -> Result<Option<Account>> {
        let account = own_account(name);
        match self.topology {
            Topology::LeastRights => {}
            Topology::PlainAcl => return Ok(Some(account)),
            _ => return Ok(self.account()),
        }
        let [topic, group, pop_retries] =
            [format!("Topic:{name}"), format!("Group:{name}"), format!("Group:{name}_{name}")];
        let mut rights = vec![(&*topic, &["PUB", "SUB"][..]), (&group, &["SUB"]), (&pop_retries, &["SUB"])];
        if self.release >= [5, 5, 1] {
            rights.push(("Topic:c1_REPLY_TOPIC", &["PUB"]));
        }
        create_user(&self.cluster, account, &rights)?;
        Ok(Some(account))
    }
}

fn start_cluster(version: &str, broker: BrokerSpec) -> Result<Cluster> {
    let spec = ClusterSpec { version: version.to_owned(), brokers: vec![broker], ..ClusterSpec::default() };
    let cluster = Cluster::start(spec)?;
    // Version 4 fails until it has taken its first sample.
    let statistics =
        || cluster.request(0, GET_BROKER_RUNTIME_INFO, &[], "").map_err(|error| error.to_string());
    wait_for("statistics of the broker", PATIENCE, statistics)?;
    Ok(cluster)
}

/// A broker with all features that its version has, and short delays. Level 2 has 3 s; retries use the levels
/// from 3 on.
fn broker() -> BrokerSpec {
    BrokerSpec::new("broker-a")
        .with("timerWheelEnable", "true")
        .with("recallMessageEnable", "true")
        .with("messageDelayLevel", format!("1s 3s{}", " 1s".repeat(16)))
        .with("transactionTimeOut", "1000")
        .with("transactionCheckInterval", "1000")
        .with("transactionCheckMax", "300")
}

fn with_access_control(broker: BrokerSpec) -> BrokerSpec {
    let users = "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider";
    let policies = "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider";
    // The harness does not sign. These are its requests about topics, settings, statistics, offsets, groups,
    // users and policies.
    let unsigned = "17,25,28,43,200,202,3001,3006";
    broker
        .with("authenticationEnabled", "true")
        .with("authenticationMetadataProvider", users)
        .with("authenticationWhitelist", unsigned)
        .with("authorizationEnabled", "true")
        .with("authorizationMetadataProvider", policies)
        .with("authorizationWhitelist", unsigned)
        .with("innerClientAuthenticationCredentials", PROXY_ACCOUNT)
}

/// The account that may use only the topic and the group `name`. ACL 1.0 needs keys of seven characters.
fn own_account(name: &str) -> Account {
    (format!("user-{name}").leak(), "leastsecret")
}

/// The accounts of ACL 1.0: the harness, the operator, and one for each of the `checks`. JSON is valid YAML.
fn plain_accounts(checks: &[String]) -> String {
    let harness = json!({
        "accessKey": HARNESS_KEY, "secretKey": "never-checked", "whiteRemoteAddress": "127.0.0.1",
    });
    let operator = json!({ "accessKey": APPLICATION.0, "secretKey": APPLICATION.1, "admin": true });
    let own = checks.iter().map(|name| {
        let (key, secret) = own_account(name);
        json!({
            "accessKey": key, "secretKey": secret, "defaultTopicPerm": "DENY", "defaultGroupPerm": "DENY",
            "topicPerms": [format!("{name}=PUB|SUB")],
            // Before 5.1.1, a member corrects a reset by time with pulls as the tools group.
            "groupPerms": [format!("{name}=SUB"), "TOOLS_CONSUMER=SUB"],
        })
    });
    format!("{:#}", json!({ "accounts": Vec::from_iter([harness, operator].into_iter().chain(own)) }))
}

/// Creates a user who has these actions on these resources.
fn create_user(cluster: &Cluster, (name, secret): Account, rights: &[(&str, &[&str])]) -> Result<()> {
    let user = json!({ "username": name, "password": secret, "userType": "Normal", "userStatus": "enable" });
    cluster.request(0, CREATE_USER, &[("username", name)], &user.to_string())?;
    let entry = |(resource, actions): &(_, _)| json!({ "resource": resource, "actions": actions, "decision": "ALLOW" });
    let (subject, entries) = (format!("User:{name}"), Vec::from_iter(rights.iter().map(entry)));
    let acl = json!({ "subject": subject, "policies": [{ "policyType": "CUSTOM", "entries": entries }] });
    cluster.request(0, CREATE_ACL, &[("subject", &subject)], &acl.to_string())?;
    Ok(())
}

/// May use all topics and groups.
pub(crate) const APPLICATION: Account = ("application", "applicationsecret");
/// May read one topic, and use no group.
pub(crate) const GUEST: Account = ("guest", "guestsecret");
pub(crate) const GUEST_TOPIC: &str = "guest-book";

const PROXY_ACCOUNT: &str = r#"{"accessKey":"inner","secretKey":"innersecret"}"#;
const PROXY_ACCESS_CONTROL: [(&str, &str); 6] = [
    ("authenticationEnabled", "true"),
    ("authenticationMetadataProvider", "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider"),
    ("authorizationEnabled", "true"),
    ("authorizationMetadataProvider", "org.apache.rocketmq.proxy.auth.ProxyAuthorizationMetadataProvider"),
    ("enableAclRpcHookForClusterMode", "true"),
    ("innerClientAuthenticationCredentials", PROXY_ACCOUNT),
];

// Names from Apache's `RequestCode`.
const GET_BROKER_RUNTIME_INFO: i32 = 28;
const CREATE_USER: i32 = 3001;
const CREATE_ACL: i32 = 3006;
