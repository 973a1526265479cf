//! The settings of consumer groups.

use rocketmq_transport::{Command, Response};
use serde::Deserialize;

use super::{context::BrokerContext, response::success};
use crate::{embedded::refusal::RequestRefusal, message::validate};

/// The members of `SubscriptionGroupConfig` that have an effect here.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupSettings {
    group_name: String,
    consume_enable: Option<bool>,
}

/// Allows or forbids a group to receive messages from this broker.
pub(super) fn update_group(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let GroupSettings { group_name, consume_enable } =
        serde_json::from_slice(request.body()).map_err(|error| {
            RequestRefusal::invalid_parameter(format!("the settings cannot be read: {error}"))
        })?;
    if !validate::is_group(&group_name) {
        return Err(RequestRefusal::invalid_parameter("the name of the group is invalid"));
    }
    if consume_enable == Some(false) {
        broker.state.disabled_groups.insert(broker.index, group_name)?;
    } else {
        broker.state.disabled_groups.remove(broker.index, group_name);
    }
    Ok(success((), ""))
}
