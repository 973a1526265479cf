//! Whether a command of `rmq` can join a group without making a consumer wait.

use std::time::Duration;

use rocketmq_transport::Excerpt;
use tokio::time::timeout;

use super::{gate::reason, requests};
use crate::{
    address::identity::takes_a_share,
    cluster::time_limit::TimeLimit,
    consumer::filter::MessageFilter,
    core::{ClientCore, registration::member_lists::MemberLists},
    protocol::admin::reading::{ReadMethod, Reading},
    runtime::futures::join_all,
};

/// The kind of consumer with which a command would read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visitor {
    /// An unordered `PopConsumer`.
    Pop,
    /// A `PullConsumer` of all queues that commits its offsets.
    Pull,
    /// A `GroupConsumer` that takes a share of the queues.
    Member,
    /// A `GroupConsumer` that broadcasts.
    BroadcastingMember,
}

/// Says why a member of `group` or the `visitor` would wait for the other, if the visitor read `topic`.
/// Servers and members that do not respond prove nothing.
pub(crate) async fn conflict(
    client: &ClientCore,
    group: &str,
    topic: &str,
    filter: &MessageFilter,
    visitor: Visitor,
) -> Option<String> {
    let (expression_type, expression) = filter.expression();
    let own = Reading {
        topic: client.routes.namespace().qualify(topic).into_owned(),
        expression_type: expression_type.into(),
        expression: expression.into_owned(),
        queues: None,
        method: if visitor == Visitor::Pop { ReadMethod::Pop } else { ReadMethod::Pull(0) },
        is_broadcast: visitor == Visitor::BroadcastingMember,
        waits: true,
    };
    let ask_all = async {
        client.routes.whole(&topic.into(), TimeLimit::Call(ROUTE_TIMEOUT), &|_| true).await.ok()?;
        let lists = &MemberLists::default();
        join_all(client.routes.brokers(topic).into_iter().map(|broker| async move {
            lists.record_result(&broker.peer, &requests::list(client, &broker.peer, group).await);
        }))
        .await;
        let members = lists.members();
        // Pull and POP consumers do not register beside members that divide the queues.
        let is_listed = matches!(visitor, Visitor::Member | Visitor::BroadcastingMember)
            || !members.keys().any(|id| takes_a_share(id));
        for (id, server) in &members {
            let member = Excerpt::text(id);
            for other in requests::ask(client, server, group, id).await.unwrap_or_default() {
                if let Some(conflict) = other.conflict(&own).filter(|_| other.waits && is_listed) {
                    let reason = reason(&other, &own, conflict);
                    return Some(format!(
                        "the member {member} would stop reading because of this command: {reason}"
                    ));
                }
                if let Some(conflict) = own.conflict(&other) {
                    let reason = reason(&own, &other, conflict);
                    return Some(format!(
                        "this command would take messages from the member {member}: {reason}"
                    ));
                }
            }
        }
        None
    };
    timeout(TIMEOUT, ask_all).await.ok()?
}

/// The consumer reports a name server that fails, so the check does not wait long for one.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit for the whole check.
const TIMEOUT: Duration = Duration::from_secs(15);
