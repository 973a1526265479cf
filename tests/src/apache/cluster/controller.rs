//! The controller of a cluster, which elects masters.

use std::net::SocketAddr;

use serde_json::Value;

use super::{Cluster, GET_BROKER_CLUSTER_INFO, LIMIT, quoted, text};
use crate::apache::{
    error::HarnessError,
    node::{BrokerSpec, controller_address},
    rpc,
    wait::wait_for,
};

impl Cluster {
    /// Waits until the controller could elect any of the brokers, which are all called `name`. Returns the
    /// index of the master.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if they are not in sync within two minutes.
    pub fn wait_until_in_sync(&self, name: &str) -> Result<usize, HarnessError> {
        let controller = controller_address(self.namesrv());
        wait_for("replicas in sync", LIMIT, || {
            let state =
                text(rpc::call(controller, CONTROLLER_GET_REPLICA_INFO, &[("brokerName", name)], ""))?;
            let parsed: Value = serde_json::from_str(&state).map_err(|error| format!("{error}: {state}"))?;
            if parsed["syncStateSet"].as_array().map(Vec::len) != Some(self.brokers.len()) {
                return Err(state);
            }
            Ok(())
        })?;
        self.wait_for_master()
    }

    /// Waits until one of the brokers, which all have the same name, is registered as the master. Returns its
    /// index.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if there is none within two minutes.
    pub fn wait_for_master(&self) -> Result<usize, HarnessError> {
        wait_for("master", LIMIT, || {
            let table = text(rpc::call(self.namesrv(), GET_BROKER_CLUSTER_INFO, &[], ""))?;
            self.brokers()
                .into_iter()
                .position(|broker| table.contains(&format!("0:{}", quoted(broker))))
                .ok_or(table)
        })
    }
}

/// Waits for the controller in `name_server`, and gives `brokers` the settings for it.
pub(super) fn controlled(
    brokers: Vec<BrokerSpec>,
    name_server: SocketAddr,
) -> Result<Vec<BrokerSpec>, HarnessError> {
    let controller = controller_address(name_server);
    wait_for("start of the controller", LIMIT, || {
        text(rpc::call(controller, CONTROLLER_GET_METADATA_INFO, &[], ""))
    })?;
    let configure = |broker: BrokerSpec| {
        broker
            .with("enableControllerMode", "true")
            .with("controllerAddr", controller.to_string())
            .with("brokerId", "-1")
            .with("brokerRole", "SLAVE")
            // A slow machine must not trigger an election.
            .with("controllerHeartBeatTimeoutMills", "60000")
    };
    Ok(brokers.into_iter().map(configure).collect())
}

// Names from Apache's `RequestCode`.
const CONTROLLER_GET_REPLICA_INFO: i32 = 1004;
const CONTROLLER_GET_METADATA_INFO: i32 = 1005;
