//! The warning about a group that an operator has set to POP.

use std::{collections::HashSet, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;
use tokio::time::sleep;

use crate::{
    consumer::group::member::{Member, control_options},
    protocol::{
        consume::query_assignment::{QueryAssignment, RequestMode},
        json::JsonBody,
        operation,
        status::is_rejection,
    },
};

/// Asks the brokers of the topic with this index for its mode once a minute, if it can have one.
pub(in crate::consumer::group) async fn watch(member: Arc<Member>, topic: usize) {
    let topic = &member.fetcher.topics[topic];
    if topic.settings.is_optional || member.is_broadcast() {
        return;
    }
    // Brokers only assign queues to a registered member.
    drop(member.is_divided.subscribe().wait_for(|is_divided| *is_divided).await);
    let (Member { client, group, .. }, topic) = (&*member, &topic.name);
    let request = QueryAssignment {
        topic: client.routes.namespace().qualify(topic).into(),
        consumer_group: member.qualified_group(),
        client_id: member.id.clone(),
        strategy_name: "AVG".into(),
        message_model: "CLUSTERING".into(),
    };
    // Version 4 and the proxy do not have the request.
    let mut refusing = HashSet::new();
    loop {
        for broker in client.routes.brokers(topic) {
            if refusing.contains(&broker.peer) {
                continue;
            }
            match operation::call(
                &client.transport,
                &broker.peer,
                &request,
                request.to_json(),
                control_options(),
            )
            .await
            {
                Ok(Some(RequestMode::Pop)) => {
                    tracing::warn!(
                        %group, %topic, broker = %Excerpt::name(&broker.name),
                        "the group is set to POP, and this member pulls: members that pop may receive the same messages; use a Consumer, or set the mode to PULL"
                    );
                    break;
                }
                Err(error) if is_rejection(&error) => _ = refusing.insert(broker.peer),
                // The pulls report a broker that fails.
                Ok(_) | Err(_) => {}
            }
        }
        sleep(INTERVAL).await;
    }
}

const INTERVAL: Duration = Duration::from_secs(60);
