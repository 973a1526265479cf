//! What `rmq group` needs to know about groups.

use rocketmq_transport::RequestDeadline;

use crate::{
    admin::{Admin, AdminError, BrokerOutcome, BrokerSelection, outcome::BrokerCaller},
    protocol::admin::group_config::GetAllGroups,
};

/// Whether each master of `brokers` has `group`. Unlike [`Admin::groups`], this asks for no members.
pub async fn has_group(
    admin: &Admin,
    group: &str,
    brokers: &BrokerSelection,
) -> Result<Vec<BrokerOutcome<bool>>, AdminError> {
    let group = &*admin.qualify(group);
    let deadline = RequestDeadline::after(admin.timeout);
    let has = |broker: BrokerCaller| async move { Ok(broker.call(&GetAllGroups).await?.contains_key(group)) };
    Ok(admin.fan_out(admin.targets(brokers, deadline).await?, deadline, has).await)
}
