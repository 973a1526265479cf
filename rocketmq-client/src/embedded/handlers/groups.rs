//! The settings, the members and the progress of consumer groups.

use std::{collections::BTreeSet, net::SocketAddr};

use rocketmq_transport::{Code, Command, Response};

use super::{context::BrokerContext, response::success};
use crate::{
    embedded::refusal::RequestRefusal,
    message::validate,
    protocol::{
        admin::{
            consumer_connections::{ConsumerConnections, MemberConnection},
            group_config::{AllGroups, SubscriptionGroup},
            group_progress::{ConsumeStats, QueueStats, TimeSpan, TimeSpans},
        },
        code,
        json::JsonBody as _,
    },
    runtime::system::unix_millis,
};

/// Stores the settings of a group at this broker.
pub(super) fn update_group(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let group = SubscriptionGroup::parse(request.body()).map_err(|error| {
        RequestRefusal::invalid_parameter(format!("the settings cannot be read: {error}"))
    })?;
    if !validate::is_group(&group.group_name) {
        return Err(RequestRefusal::invalid_parameter("the name of the group is invalid"));
    }
    broker.state.group_settings.insert(broker.index, group)?;
    Ok(success((), ""))
}

/// Deletes the settings of a group at this broker, and its offsets if the request says so.
pub(super) fn delete_group(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let group: String = request.require("groupName")?;
    broker.state.group_settings.remove(broker.index, &group);
    if request.field("cleanOffset").is_some_and(|value| value == "true") {
        broker.forget(|known, _| known == group);
    }
    Ok(success((), ""))
}

/// The groups that have settings, members or offsets.
pub(super) fn all_groups(broker: BrokerContext<'_>) -> Response {
    let mut groups = broker.state.group_settings.all(broker.index);
    let joined = broker.state.clients.list(|at, _, _, groups| {
        Vec::from_iter(groups.consumers.keys().filter(|_| at == broker.index).cloned())
    });
    for group_name in
        joined.into_iter().flatten().chain(group_topics(broker).into_iter().map(|(group, _)| group))
    {
        groups.entry(group_name.clone()).or_insert(SubscriptionGroup { group_name, ..Default::default() });
    }
    success((), AllGroups { subscription_group_table: groups.into_iter().collect() }.to_json())
}

/// The groups that have offsets in a topic, or members that subscribe to it.
pub(super) fn topic_groups(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let topic: String = request.require("topic")?;
    let subscribed = broker.state.clients.list(|at, _, _, groups| {
        let readers = groups.consumers.iter().filter(|(_, info)| {
            at == broker.index && info.subscriptions.iter().any(|data| data.topic == topic)
        });
        Vec::from_iter(readers.map(|(group, _)| group.clone()))
    });
    let committed = group_topics(broker).into_iter().filter(|(_, it)| *it == topic).map(|(group, _)| group);
    let groups = BTreeSet::from_iter(subscribed.into_iter().flatten().chain(committed));
    Ok(success((), serde_json::json!({ "groupList": groups }).to_string()))
}

/// The members of a group, with its model and subscriptions.
pub(super) fn connections(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let group: String = request.require("consumerGroup")?;
    let members = broker.state.clients.list(|at, remote, id, groups| {
        let info = groups.consumers.get(&group).filter(|_| at == broker.index)?;
        Some((member_connection(id, remote), info.clone()))
    });
    let (connection_set, mut infos): (Vec<_>, Vec<_>) = members.into_iter().flatten().unzip();
    let info = infos
        .pop()
        .ok_or_else(|| RequestRefusal::new(code::CONSUMER_NOT_ONLINE, "the group has no members"))?;
    let connections = ConsumerConnections {
        connection_set,
        subscription_table: info.subscriptions.into_iter().map(|data| (data.topic.clone(), data)).collect(),
        message_model: if info.is_broadcasting { "BROADCASTING" } else { "CLUSTERING" }.into(),
        ..Default::default()
    };
    Ok(success((), connections.to_json()))
}

/// The connections on which a producer group is registered.
pub(super) fn producer_connections(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let group: String = request.require("producerGroup")?;
    let producers = broker.state.clients.list(|at, remote, id, groups| {
        (at == broker.index && groups.producers.contains(&group)).then(|| member_connection(id, remote))
    });
    let connection_set = Vec::from_iter(producers.into_iter().flatten());
    if connection_set.is_empty() {
        return Err(RequestRefusal::new(
            Code::SYSTEM_ERROR,
            format!("the producer group[{group}] not exist"),
        ));
    }
    Ok(success((), ConsumerConnections { connection_set, ..Default::default() }.to_json()))
}

fn member_connection(client_id: &str, remote: SocketAddr) -> MemberConnection {
    let client_addr = remote.to_string();
    MemberConnection { client_id: client_id.to_owned(), client_addr, language: "OTHER".into(), version: 0 }
}

/// The committed and the latest offsets of one topic, or of all in which the group has offsets.
pub(super) fn consume_stats(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let [group, topic] = request.select(["consumerGroup", "topic"]);
    let group: String = group.require()?;
    let topics = match topic.into_value().filter(|topic| !topic.is_empty()) {
        Some(topic) => vec![topic.into_owned()],
        None => {
            group_topics(broker).into_iter().filter(|(it, _)| *it == group).map(|(_, topic)| topic).collect()
        }
    };
    let queues = topics.iter().flat_map(|topic| {
        let queues = broker.topic_config(topic).map_or(0, |config| config.read_queues);
        (0..queues).map(move |id| broker.queue(topic, id))
    });
    let stats = queues.map(|queue| {
        let consumer_offset = broker.committed(&group, queue).unwrap_or(0);
        (
            broker.queue_name(queue),
            QueueStats {
                broker_offset: broker.state.store.queue_len(queue),
                consumer_offset,
                pull_offset: consumer_offset,
            },
        )
    });
    Ok(success((), ConsumeStats { offset_table: stats.collect(), consume_tps: 0.0 }.to_json()))
}

/// For each queue of a topic, the age of the next message of a group.
pub(super) fn time_spans(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let (group, topic): (String, String) = (request.require("group")?, request.require("topic")?);
    let spans = (0..broker.topic_config(&topic)?.write_queues).map(|id| {
        let store = &broker.state.store;
        let queue = broker.queue(&topic, id);
        // As at a real broker, a missing offset and the time of a missing message are -1.
        let committed = broker.committed(&group, queue).unwrap_or(-1);
        let next =
            (committed < store.queue_len(queue)).then(|| store.store_time(queue, committed).unwrap_or(-1));
        TimeSpan {
            message_queue: broker.queue_name(queue),
            min_time_stamp: store.store_time(queue, 0).unwrap_or(-1),
            delay_time: next.map_or(0, |stored| unix_millis() - stored),
        }
    });
    Ok(success((), TimeSpans { consume_time_span_set: spans.collect() }.to_json()))
}

/// The pairs of group and topic that have offsets, from commits or from POP.
fn group_topics(broker: BrokerContext<'_>) -> BTreeSet<(String, String)> {
    let committed = broker.state.committed_offsets.group_topics(broker.index);
    committed.into_iter().chain(broker.state.deliveries.group_topics(broker.index)).collect()
}
