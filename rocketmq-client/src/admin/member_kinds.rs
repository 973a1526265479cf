//! Whether a group's consumers use POP, found with no more than a consumer's permissions where possible.

use std::collections::{BTreeMap, BTreeSet};

use rocketmq_transport::RequestDeadline;

use super::{handle::Admin, outcome::BrokerCaller};
use crate::{
    address::identity::{hands_over, takes_a_share},
    protocol::{
        admin::running_info::GetRunningInfo,
        consume::{consumer_list::ConsumerGroup, receipt_handle::RetryFlag},
    },
};

/// How a running member of a group receives its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberKind {
    /// With POP.
    Pops,
    /// With pulls. This includes any member that may divide the queues, unless it reports POP.
    Pulls,
    /// A `PopConsumer` or a `PullConsumer` that does not say which it is, or that the user may not ask.
    Unknown,
}

/// The kinds of the members of `group` at those brokers of `topic` that list them. Ends at the first that
/// pulls.
pub async fn member_kinds(admin: &Admin, group: &str, topic: &str) -> BTreeSet<MemberKind> {
    let group = &*admin.qualify(group);
    let deadline = RequestDeadline::after(admin.timeout);
    let targets = admin.targets_of_topic(topic, deadline).await.unwrap_or_default();
    let list = |broker: BrokerCaller| async move {
        Ok((broker.call(&ConsumerGroup { group: group.into() }).await?, broker))
    };
    let outcomes = admin.fan_out(targets, deadline, list).await;
    let mut members = BTreeMap::new();
    for (ids, broker) in outcomes.iter().flat_map(|outcome| &outcome.result) {
        // A silent broker may have used up the time.
        broker.renew();
        members.extend(ids.iter().map(|id| (id, broker)));
    }
    let mut kinds = BTreeSet::new();
    // One at a time, because a frozen member blocks one of the broker's few admin threads.
    for (id, broker) in members {
        let request = GetRunningInfo { group, client_id: id };
        let info = if hands_over(id) { None } else { broker.read("state of a member", &request).await.ok() };
        let kind = match info.and_then(|info| info.pops()) {
            Some(true) => MemberKind::Pops,
            None if !takes_a_share(id) => MemberKind::Unknown,
            _ => MemberKind::Pulls,
        };
        kinds.insert(kind);
        if kind == MemberKind::Pulls {
            break;
        }
    }
    kinds
}

/// The names that POP's retry topic for `group` and `topic` can have.
pub fn pop_retry_topics(admin: &Admin, group: &str, topic: &str) -> [String; 2] {
    [RetryFlag::RetryV1, RetryFlag::RetryV2]
        .map(|kind| admin.strip(&kind.topic_name(&admin.qualify(group), &admin.qualify(topic))))
}
