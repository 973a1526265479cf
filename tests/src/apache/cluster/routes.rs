//! The settings of topics at the name servers.

use std::time::{Duration, Instant};

use serde::Deserialize;

use super::{Cluster, GET_ROUTEINFO_BY_TOPIC, LIMIT, check_registered, lists_broker, text};
use crate::apache::{error::HarnessError, node::CLUSTER_NAME, rpc, wait::wait_until};

/// A topic's settings at one broker, as a name server reports them.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueData {
    /// The name of the broker.
    pub broker_name: String,
    /// The number of queues that consumers read.
    pub read_queue_nums: u32,
    /// The number of queues that producers write.
    pub write_queue_nums: u32,
    /// 4 for reading, plus 2 for writing.
    pub perm: u8,
}

impl Cluster {
    /// Waits until every name server's route for `topic` lists all brokers, each with settings that satisfy
    /// `expected`.
    ///
    /// A name server ignores a registration whose data version is unchanged, and a broker that changes two
    /// topics at once can give both changes the same version. The old settings would then stay in the route,
    /// so this method makes the brokers register again.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a broker refuses, or if the route is not as expected within two minutes.
    pub fn wait_for_route(
        &self,
        topic: &str,
        expected: impl Fn(&QueueData) -> bool,
    ) -> Result<(), HarnessError> {
        let mut registered = Instant::now();
        let check = || {
            let checked = self.check_route(topic, &expected);
            if checked.is_err() && registered.elapsed() >= REGISTRATION {
                self.register_again()?;
                registered = Instant::now();
            }
            Ok(checked?)
        };
        wait_until(|| format!("route of {topic}"), LIMIT, check)
    }

    /// Makes the routes say that the broker `name` is read-only, as `mqadmin wipeWritePerm` does.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a name server refuses.
    pub fn wipe_write_permission(&self, name: &str) -> Result<(), HarnessError> {
        self.name_servers().into_iter().try_for_each(|name_server| {
            rpc::call(name_server, WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", name)], "").map(drop)
        })
    }

    /// Removes the running master with this `index` and `name` from the routes until it registers again, as a
    /// restart of the name servers does.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a name server refuses.
    pub fn unregister(&self, index: usize, name: &str) -> Result<(), HarnessError> {
        let address = self.brokers()[index].to_string();
        let fields = [
            ("brokerName", name),
            ("brokerAddr", &address),
            ("clusterName", CLUSTER_NAME),
            ("brokerId", "0"),
        ];
        self.name_servers()
            .into_iter()
            .try_for_each(|name_server| rpc::call(name_server, UNREGISTER_BROKER, &fields, "").map(drop))
    }

    /// Gives `topic` the fixed `order` of queues, such as `broker-a:4;broker-b:4`, at all name servers.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a name server refuses.
    pub fn configure_order(&self, topic: &str, order: &str) -> Result<(), HarnessError> {
        let fields = [("namespace", "ORDER_TOPIC_CONFIG"), ("key", topic), ("value", order)];
        self.name_servers().into_iter().try_for_each(|name_server| {
            rpc::call(name_server, UPDATE_NAMESRV_CONFIG, &[], "orderMessageEnable=true")?;
            rpc::call(name_server, PUT_KV_CONFIG, &fields, "").map(drop)
        })
    }

    /// Checks the route on all name servers. The error contains the unexpected route.
    fn check_route(&self, topic: &str, expected: impl Fn(&QueueData) -> bool) -> Result<(), String> {
        self.name_servers().into_iter().try_for_each(|name_server| {
            let route = text(rpc::call(name_server, GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)], ""))?;
            let is_complete = self.brokers.iter().all(|broker| lists_broker(&route, broker.address()));
            let is_expected = queue_data(&route).is_some_and(|brokers| brokers.iter().all(&expected));
            if is_complete && is_expected { Ok(()) } else { Err(route) }
        })
    }

    /// Makes the brokers register all topics under a new data version, by setting their permission to read
    /// and write. Brokers that are still starting are skipped.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if a broker refuses.
    pub fn register_again(&self) -> Result<(), HarnessError> {
        let name_servers = self.name_servers();
        self.brokers()
            .into_iter()
            .filter(|&broker| check_registered(&name_servers, broker).is_ok())
            .try_for_each(|broker| {
                rpc::call(broker, UPDATE_BROKER_CONFIG, &[], "brokerPermission=6").map(drop)
            })
    }
}

/// Parses only the queue data. The whole route is not valid JSON, because it uses numbers as keys.
fn queue_data(route: &str) -> Option<Vec<QueueData>> {
    let (_, list) = route.split_once(r#""queueDatas":"#)?;
    serde_json::Deserializer::from_str(list).into_iter().next()?.ok()
}

// From Apache's `RequestCode`.
const UPDATE_BROKER_CONFIG: i32 = 25;
const PUT_KV_CONFIG: i32 = 100;
const UNREGISTER_BROKER: i32 = 104;
const WIPE_WRITE_PERM_OF_BROKER: i32 = 205;
const UPDATE_NAMESRV_CONFIG: i32 = 318;

/// A registration usually takes milliseconds.
const REGISTRATION: Duration = Duration::from_secs(2);
