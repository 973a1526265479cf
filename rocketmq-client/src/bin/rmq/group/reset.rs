//! `rmq group reset`.

use rocketmq_client::{BrokerOutcome, QueueReset, ResetPoint};
use serde_json::{Value, json};

use crate::{
    args::{ChangeGroupArgs, OffsetPoint, OutputFormat, ResetGroupArgs},
    client::{admin, selection},
    error::CommandError,
    json,
    outcomes::{Change, print_changes, require_all, require_plan, successes},
    stdout,
    table::{cell, optional_cell, table},
};

pub(super) async fn run(args: ResetGroupArgs) -> Result<(), CommandError> {
    let ResetGroupArgs { topic, to, change: ChangeGroupArgs { brokers, confirm, group } } = args;
    let (admin, output, group) = (admin(&group.admin.client)?, group.admin.output, group.name);
    let brokers = selection(None, brokers);
    let to = match to {
        OffsetPoint::Earliest => ResetPoint::Earliest,
        OffsetPoint::Latest => ResetPoint::Latest,
        OffsetPoint::Time(time) => ResetPoint::Time(time),
    };
    let plan = admin.plan_reset(&group, &topic, to, &brokers).await?;
    require_plan(&plan)?;
    let lines = successes(&plan).flat_map(|(broker, queues)| {
        json::line(&json!({ "plan": "reset", "group": group, "topic": topic, "broker": broker, "queues": objects(queues) }))
    });
    confirm.confirm(&match output {
        OutputFormat::Text => {
            format!("plan: reset group {group} in topic {topic}\n{}", text(&plan)).into_bytes()
        }
        OutputFormat::Json => lines.collect(),
    })?;
    let outcomes = admin.reset_offsets(&group, &topic, to, &brokers).await?;
    match output {
        OutputFormat::Text => {
            print_changes(&outcomes, &format!("{group} reset"), output)?;
            if successes(&outcomes).any(|done| !successes(&plan).any(|planned| planned == done)) {
                stdout::print(format!("offsets have moved since the plan:\n{}", text(&outcomes)).as_bytes())?;
            }
        }
        OutputFormat::Json => {
            for outcome in &outcomes {
                let mut change = json!(Change::new(outcome));
                change["queues"] = outcome.result.as_deref().map_or(Value::Null, objects);
                stdout::print(&json::line(&change))?;
            }
        }
    }
    require_all(&outcomes)
}

fn objects(queues: &[QueueReset]) -> Value {
    queues.iter().map(|it| json!({ "queue_id": it.queue.id(), "from": it.from, "to": it.to })).collect()
}

fn text(outcomes: &[BrokerOutcome<Vec<QueueReset>>]) -> String {
    let row = |QueueReset { queue, from, to, .. }: &QueueReset| {
        let effect = match from.map(|from| to.saturating_sub(from)) {
            None => "first offset".to_owned(),
            Some(0) => "none".to_owned(),
            Some(count @ 1..) => format!("skips {count}"),
            Some(count) => format!("repeats {}", count.unsigned_abs()),
        };
        vec![cell(queue.broker()), cell(queue.id()), optional_cell(*from), cell(to), effect]
    };
    table(
        &["BROKER", "QUEUE", "FROM", "TO", "EFFECT"],
        successes(outcomes).flat_map(|(_, queues)| queues).map(row),
    )
}
