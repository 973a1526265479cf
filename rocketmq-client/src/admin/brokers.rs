//! The brokers to which a call applies.

use super::error::AdminError;
use crate::{
    address::{AddressTranslation, broker::BrokerAddress},
    protocol::{admin::cluster_info::ClusterInfo, route::BrokerData},
};

/// The brokers to which a call applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum BrokerSelection {
    /// All registered brokers, in all clusters. Topic creation skips brokers without a running master. This
    /// is the default.
    #[default]
    All,
    /// The brokers in the named cluster. Topic creation skips brokers without a running master.
    Cluster(String),
    /// The brokers with these names.
    Named(Vec<String>),
}

impl BrokerSelection {
    /// The masters of the brokers, ordered by name.
    pub(super) fn masters(
        &self,
        info: &ClusterInfo,
        addresses: &AddressTranslation,
    ) -> Result<Vec<BrokerAddress>, AdminError> {
        let brokers = &info.broker_addr_table;
        let master = |(name, broker): (&String, &BrokerData)| {
            let peer = addresses.reachable(broker.master()?)?;
            Some(BrokerAddress { name: name.as_str().into(), peer })
        };
        let masters: Vec<_> = match self {
            Self::All => brokers.iter().filter_map(master).collect(),
            Self::Cluster(cluster) => {
                brokers.iter().filter(|(_, broker)| broker.cluster == *cluster).filter_map(master).collect()
            }
            Self::Named(names) => {
                let named = |name: &String| {
                    let found = brokers.get(name).and_then(|broker| master((name, broker)));
                    found.ok_or_else(|| AdminError::NoMaster(format!("broker {name}")))
                };
                let mut masters = names.iter().map(named).collect::<Result<Vec<_>, _>>()?;
                masters.sort();
                masters.dedup();
                masters
            }
        };
        match (masters.is_empty(), self) {
            (false, _) => Ok(masters),
            (true, Self::Cluster(cluster)) => Err(AdminError::NoMaster(format!("cluster {cluster}"))),
            (true, Self::All | Self::Named(_)) => Err(AdminError::NoMaster("any broker".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::json::JsonBody;

    #[test]
    fn brokers_are_selected_by_cluster_or_name_and_need_a_master() {
        // As name servers write it: number keys have no quotes.
        let info = br#"{"brokerAddrTable":{
            "a":{"brokerAddrs":{0:"a:1",1:"a:2"},"brokerName":"a","cluster":"x"},
            "b":{"brokerAddrs":{0:"b:1"},"brokerName":"b","cluster":"y"},
            "c":{"brokerAddrs":{1:"c:2"},"brokerName":"c","cluster":"z"}},
            "clusterAddrTable":{"x":["a"],"y":["b"],"z":["c"]}}"#;
        let info = ClusterInfo::parse(info).unwrap();
        let masters = |selection: BrokerSelection| match selection.masters(&info, &AddressTranslation::None) {
            Ok(masters) => masters.iter().map(|master| master.peer.to_string()).collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        };
        let named = |names: &[&str]| BrokerSelection::Named(names.iter().map(ToString::to_string).collect());
        let cluster = |name: &str| BrokerSelection::Cluster(name.into());
        for (selection, expected) in [
            (BrokerSelection::All, "a:1 b:1"),
            (cluster("y"), "b:1"),
            (cluster("z"), "no running master is known for cluster z"),
            (named(&["b", "a", "b"]), "a:1 b:1"),
            (named(&["a", "c"]), "no running master is known for broker c"),
            (named(&["a", "d"]), "no running master is known for broker d"),
            (named(&[]), "no running master is known for any broker"),
        ] {
            assert_eq!(masters(selection.clone()), expected, "{selection:?}");
        }
        let none =
            BrokerSelection::All.masters(&ClusterInfo::default(), &AddressTranslation::None).unwrap_err();
        assert_eq!(none.to_string(), "no running master is known for any broker");
    }
}
