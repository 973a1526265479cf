//! Operations of the name server: routes, brokers and topics.

use std::{collections::BTreeMap, iter};

use rocketmq_transport::{Command, Response};

use super::{fastjson, response::success};
use crate::{
    embedded::{
        refusal::RequestRefusal,
        state::{
            BrokerNode, ClusterState,
            stopped::StoppedServers,
            topic::{AutoCreateTopics, DEFAULT_TOPIC, REPLY_TOPIC, TopicConfig},
        },
    },
    protocol::{
        admin::{cluster_info::ClusterInfo, topic_list::TopicList},
        code,
        json::JsonBody,
        operation::DecodeHeader,
        route::{BrokerData, QueueData, RouteRequest, TopicRoute},
    },
};

/// The route of a topic.
pub(super) fn topic_route(
    state: &ClusterState,
    nodes: &[BrokerNode],
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let topic = RouteRequest::decode(request)?.topic;
    let mut configs = match (topic.as_ref(), state.auto_create) {
        (DEFAULT_TOPIC, AutoCreateTopics::On) => {
            (0..nodes.len()).map(|broker| (broker, TopicConfig::INHERITED)).collect()
        }
        (REPLY_TOPIC, _) => (0..nodes.len()).map(|broker| (broker, TopicConfig::with_queues(1))).collect(),
        _ => state.store.configs(&topic),
    };
    if configs.is_empty() && topic == CLUSTER_NAME {
        // Java's `createTopic` finds the brokers of a cluster through the route of its name.
        configs.extend((0..nodes.len()).map(|broker| (broker, TopicConfig::with_queues(1))));
    }
    configs.retain(|(broker, _)| broker_data(&nodes[*broker], &state.stopped).is_some());
    if configs.is_empty() {
        let remark = format!("No topic route info in name server for the topic: {topic}");
        return Err(RequestRefusal::new(code::TOPIC_NOT_EXIST, remark));
    }
    let route = route(nodes, &configs, &state.stopped);
    let body = if reads_standard_json(request) { route.to_json() } else { fastjson::to_json(&route) };
    Ok(success((), body))
}

/// The names of all topics that have a route.
pub(super) fn topic_list(state: &ClusterState) -> Response {
    let mut topic_list = state.store.topic_names();
    if state.auto_create == AutoCreateTopics::On {
        topic_list.push(DEFAULT_TOPIC.to_owned());
    }
    success((), TopicList { topic_list }.to_json())
}

/// All brokers. Name servers of every version write this response as fastjson does.
pub(super) fn cluster_info(nodes: &[BrokerNode], stopped: &StoppedServers) -> Response {
    let brokers = nodes.iter().filter_map(|node| broker_data(node, stopped));
    let table: BTreeMap<_, _> = brokers.map(|broker| (broker.broker_name.clone(), broker)).collect();
    let info = ClusterInfo {
        cluster_addr_table: BTreeMap::from_iter([(CLUSTER_NAME.into(), table.keys().cloned().collect())]),
        broker_addr_table: table,
    };
    success((), fastjson::to_json(&info))
}

/// Whether the client can read standard JSON. Name servers decide it by the client's version and by a field
/// of the request.
fn reads_standard_json(request: &Command) -> bool {
    let standard_only =
        request.field("acceptStandardJsonOnly").is_some_and(|it| it.eq_ignore_ascii_case("true"));
    standard_only || request.version() >= FIRST_STANDARD_VERSION
}

/// The route of a topic that has these settings, by the index of the broker.
fn route(nodes: &[BrokerNode], configs: &[(usize, TopicConfig)], stopped: &StoppedServers) -> TopicRoute {
    let queues = configs.iter().map(|(broker, config)| QueueData {
        broker_name: nodes[*broker].name.as_ref().into(),
        read_queue_nums: config.read_queues,
        write_queue_nums: config.write_queues,
        perm: config.perm,
        topic_sys_flag: config.sys_flag,
    });
    TopicRoute {
        queue_datas: queues.collect(),
        broker_datas: configs
            .iter()
            .filter_map(|(broker, _)| broker_data(&nodes[*broker], stopped))
            .collect(),
        ..TopicRoute::default()
    }
}

/// The addresses of a broker that are not stopped. `None` if all of them are.
fn broker_data(node: &BrokerNode, stopped: &StoppedServers) -> Option<BrokerData> {
    let servers = (BrokerData::MASTER..).zip(iter::once(&node.address).chain(&node.replicas));
    let running = servers.filter(|(_, address)| !stopped.contains(**address));
    let broker_addrs: BTreeMap<_, _> = running.map(|(id, address)| (id, Some(address.to_string()))).collect();
    (!broker_addrs.is_empty()).then(|| BrokerData {
        enable_acting_master: false,
        cluster: CLUSTER_NAME.into(),
        broker_name: node.name.as_ref().into(),
        broker_addrs,
    })
}

/// The cluster of all brokers.
pub(super) const CLUSTER_NAME: &str = "DefaultCluster";
/// The first version whose clients read standard JSON (`MQVersion.V4_9_4`).
const FIRST_STANDARD_VERSION: i32 = 401;

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> [BrokerNode; 2] {
        let address = |port| ([127, 0, 0, 1], port).into();
        [("broker-0", 1), ("broker-1", 2)].map(|(name, port)| BrokerNode {
            name: name.into(),
            address: address(port),
            replicas: vec![address(port + 10)],
        })
    }

    #[test]
    fn only_number_keys_lose_their_quotes() {
        let route = route(&nodes(), &[(1, TopicConfig::with_queues(4))], &StoppedServers::default());
        let bare = String::from_utf8(fastjson::to_json(&route).to_vec()).unwrap();
        assert!(bare.contains(r#""brokerAddrs":{0:"127.0.0.1:2",1:"127.0.0.1:12"}"#), "{bare}");
        assert_eq!(bare.replace("{0:", "{\"0\":").replace(",1:", ",\"1\":").as_bytes(), route.to_json());
    }

    #[test]
    fn the_cluster_lists_every_broker_with_the_addresses_that_are_not_stopped() {
        let stopped = StoppedServers::default();
        stopped.add(nodes()[0].replicas[0]);
        let info = String::from_utf8(cluster_info(&nodes(), &stopped).body.to_vec()).unwrap();
        assert!(info.contains(r#""broker-0":{"cluster":"DefaultCluster","brokerName":"broker-0","brokerAddrs":{0:"127.0.0.1:1"}}"#), "{info}");
        assert!(info.contains(r#""clusterAddrTable":{"DefaultCluster":["broker-0","broker-1"]}"#), "{info}");
    }
}
