//! Listing all brokers.

use std::{collections::BTreeMap, error::Error, sync::Arc};

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{
    code,
    json::{JsonBody, null_as_default},
    operation::Operation,
    route::BrokerData,
};

/// The request, which has no fields. Name servers serve it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListBrokers;

impl Header for ListBrokers {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for ListBrokers {
    const CODE: Code = code::GET_BROKER_CLUSTER_INFO;
    /// An error if the list cannot be read.
    type Response = Result<ClusterInfo, Arc<dyn Error + Send + Sync>>;

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then(|| ClusterInfo::parse(response.body()))
    }
}

/// The body of the response (`ClusterInfo`). Name servers of every version write its number keys without
/// quotes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ClusterInfo {
    /// The brokers by name.
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) broker_addr_table: BTreeMap<String, BrokerData>,
    /// The names of the brokers by cluster.
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) cluster_addr_table: BTreeMap<String, Vec<String>>,
}

impl ClusterInfo {
    /// Whether a broker is registered. A name server that has restarted may list brokers without addresses.
    pub(crate) fn has_brokers(&self) -> bool {
        self.broker_addr_table.values().any(|broker| !broker.broker_addrs.is_empty())
    }

    /// Adds the brokers of `other` that have no master here.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        for (name, broker) in other.broker_addr_table {
            if self.broker_addr_table.get(&name).is_none_or(|known| known.master().is_none()) {
                self.broker_addr_table.insert(name, broker);
            }
        }
        self
    }
}

impl JsonBody for ClusterInfo {}
