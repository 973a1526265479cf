//! `rmq group describe`.

use std::time::Duration;

use jiff::SignedDuration;
use rocketmq_client::{
    BrokerOutcome, GroupAtBroker, GroupDescription, GroupQueue, GroupSubscription, MemberDescription,
};
use serde_json::{Value, json};

use super::{NO_MEMBERS, args::GroupArgs, settings, warn_of_unseen_members};
use crate::{
    connect::admin,
    error::CommandError,
    output::{
        OutputFormat, json,
        outcomes::{Failure, require_all, successes},
        stderr, stdout,
        table::{cell, list_cell, optional_cell, table},
    },
};

pub(super) async fn run(args: GroupArgs) -> Result<(), CommandError> {
    let group = admin(&args.admin.client)?.describe_group(&args.name).await?;
    stdout::print(&match args.admin.output {
        OutputFormat::Text => {
            [brokers_text(&group), members_text(&group), queues_text(&group)].join("\n").into_bytes()
        }
        OutputFormat::Json => json::line(&json!({
            "group": args.name,
            "brokers": Value::from_iter(group.brokers.iter().map(broker_json)),
            "members": Value::from_iter(group.members.iter().map(member_json)),
            "queues": Value::from_iter(group.queues().map(queue_json)),
        })),
    })?;
    for member in &group.members {
        if let Err(error) = &member.report {
            stderr::print(&format!(
                "warning: member {} has not reported its queues: {error}",
                cell(&member.id)
            ));
        }
    }
    warn_of_unseen_members(&group.brokers);
    require_all(&group.brokers)
}

fn brokers_text(group: &GroupDescription) -> String {
    let rows = successes(&group.brokers).filter(|(_, it)| it.exists()).map(|(broker, it)| {
        vec![
            cell(broker),
            optional_cell(it.options.map(|options| if options.is_enabled { "yes" } else { "no" })),
            optional_cell(it.options.map(|options| options.max_retries)),
            cell(it.member_ids.len()),
            optional_cell(it.message_model.as_ref()),
            subscriptions_text(&it.subscriptions),
        ]
    });
    table(&["BROKER", "ENABLED", "MAX RETRIES", "MEMBERS", "MODEL", "SUBSCRIPTIONS"], rows)
}

fn members_text(group: &GroupDescription) -> String {
    if group.members.is_empty() {
        return format!("{NO_MEMBERS}\n");
    }
    let rows = group.members.iter().map(|member| {
        let report = member.report.as_ref().ok();
        vec![
            cell(&member.id),
            cell(&member.address),
            cell(&member.language),
            optional_cell(report.map(|report| report.queues.len())),
            subscriptions_text(report.map_or(&[], |report| &report.subscriptions)),
        ]
    });
    table(&["MEMBER", "ADDRESS", "LANGUAGE", "QUEUES", "SUBSCRIPTIONS"], rows)
}

fn subscriptions_text(subscriptions: &[GroupSubscription]) -> String {
    list_cell(subscriptions.iter().map(|it| format!("{} ({})", it.topic, it.expression)))
}

fn queues_text(group: &GroupDescription) -> String {
    let mut queues: Vec<_> = group.queues().collect();
    if queues.is_empty() {
        return "no offsets found\n".into();
    }
    queues.sort_by_key(|it| it.queue.topic());
    let rows = queues.iter().map(|it| {
        vec![
            cell(it.queue.topic()),
            cell(it.queue.broker()),
            cell(it.queue.id()),
            optional_cell(it.committed),
            cell(it.latest),
            optional_cell(it.lag()),
            optional_cell(it.lag_time.map(age)),
            list_cell(&it.owners),
        ]
    });
    let table = table(&["TOPIC", "BROKER", "QUEUE", "COMMITTED", "LATEST", "LAG", "LAG TIME", "OWNER"], rows);
    let total = group.queues().filter_map(GroupQueue::lag).fold(0, i64::saturating_add);
    let is_partial = group.brokers.iter().any(|it| it.result.is_err())
        || queues.iter().any(|it| it.committed.is_none() && it.latest > 0);
    format!("{table}total lag: {}{total}\n", if is_partial { "at least " } else { "" })
}

/// In milliseconds below a second, else such as `2h 5m 3s`.
fn age(age: Duration) -> String {
    let rounded = match age.as_secs() {
        0 => SignedDuration::from_millis(age.subsec_millis().into()),
        seconds => SignedDuration::from_secs(seconds.cast_signed()),
    };
    format!("{rounded:#}")
}

fn broker_json(outcome: &BrokerOutcome<GroupAtBroker>) -> Value {
    let mut object = match &outcome.result {
        Ok(group) => json!({
            "settings": group.options.map(settings),
            "delivered_per_second": group.delivered_per_second,
            "members": group.member_ids,
            "message_model": group.message_model,
            "consume_type": group.consume_type,
            "subscriptions": subscriptions_json(&group.subscriptions),
        }),
        Err(error) => json!(Failure::from(error)),
    };
    object["broker"] = json!(*outcome.broker);
    object
}

fn member_json(member: &MemberDescription) -> Value {
    let mut object = match &member.report {
        Ok(report) => json!({
            "message_model": report.message_model,
            "consume_type": report.consume_type,
            "ordered": report.is_ordered,
            "subscriptions": subscriptions_json(&report.subscriptions),
        }),
        Err(error) => json!(Failure::from(error)),
    };
    object["id"] = json!(member.id);
    object["address"] = json!(member.address);
    object["language"] = json!(member.language);
    object
}

fn subscriptions_json(subscriptions: &[GroupSubscription]) -> Value {
    subscriptions
        .iter()
        .map(|it| json!({ "topic": it.topic, "type": it.expression_type, "expression": it.expression }))
        .collect()
}

fn queue_json(it: &GroupQueue) -> Value {
    json!({
        "topic": it.queue.topic(),
        "broker": it.queue.broker(),
        "queue_id": it.queue.id(),
        "committed": it.committed,
        "latest": it.latest,
        "lag": it.lag(),
        "lag_ms": it.lag_time.map(|time| json::micros(time) / 1000),
        "owners": it.owners,
    })
}
