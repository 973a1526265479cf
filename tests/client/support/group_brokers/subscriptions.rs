//! What servers tell about the subscriptions of members: from their heartbeats, or by asking a member.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rocketmq_transport::{Command, Response};
use serde_json::{Value, json};

use super::{Brokers, Server, status, string, text, with_body};

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// Whether servers keep subscriptions, and can ask registered members. Otherwise those ignore each other.
    pub(crate) are_kept: bool,
    /// The members that do not respond, by id.
    pub(crate) frozen: BTreeSet<String>,
    /// The number of questions that brokers have had to forward to a member.
    pub(crate) forwarded: usize,
    /// The number of admin threads that wait for a frozen member.
    pub(crate) held_threads: usize,
    pub(crate) max_held_threads: usize,
    /// For each broker, port and group, the subscription with the highest version of each topic.
    tables: BTreeMap<(String, u16, String), BTreeMap<String, Value>>,
    /// The subscriptions in each member's last heartbeat, by id.
    registered: BTreeMap<String, Value>,
}

/// How long a broker waits for a member's response.
pub(crate) const FORWARD_TIME: Duration = Duration::from_secs(10);

impl Brokers {
    /// Stores the `data` of a heartbeat, before the member `id` is listed.
    pub(super) fn subscribe(&mut self, server: &Server, id: &str, data: &Value) {
        if !self.subscriptions.are_kept {
            return;
        }
        let group = string(&data["groupName"]);
        let is_new = self.members_at(server).all(|member| member.group != group);
        let table = self.subscriptions.tables.entry((server.broker.clone(), server.port, group)).or_default();
        let mut old = std::mem::take(table);
        for new in data["subscriptionDataSet"].as_array().expect("subscriptions") {
            let topic = string(&new["topic"]);
            let stays = |old: &Value| !is_new && old["subVersion"].as_i64() >= new["subVersion"].as_i64();
            let kept = old.remove(&topic).filter(stays);
            table.insert(topic, kept.unwrap_or_else(|| new.clone()));
        }
        self.subscriptions.registered.insert(id.into(), data["subscriptionDataSet"].clone());
    }

    pub(super) fn connections(&self, server: &Server, request: &Command) -> Response {
        let key = (server.broker.clone(), server.port, text(request, "consumerGroup"));
        let Some(table) = self.subscriptions.tables.get(&key) else { return with_body(json!({})) };
        let ids = self.ids_at(server, Some(&key.2));
        let connections = Vec::from_iter(ids.iter().map(|id| json!({"clientId": id})));
        with_body(json!({"connectionSet": connections, "subscriptionTable": table}))
    }

    pub(super) fn running_info(&mut self, request: &Command) -> Response {
        let id = text(request, "clientId");
        let response = match (self.reports.get(&id), self.subscriptions.registered.get(&id)) {
            _ if self.subscriptions.frozen.contains(&id) => status(207, "consumer Timeout"),
            (Some(report), _) => Response { body: report.clone().into(), ..status(0, "") },
            (None, Some(subscriptions)) => with_body(json!({"subscriptionSet": subscriptions})),
            (None, None) => return Response::not_supported(request.code()),
        };
        self.subscriptions.forwarded += 1;
        response
    }
}
