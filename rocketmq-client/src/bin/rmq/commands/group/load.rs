//! The part of `rmq group describe` that says whether a group catches up, and what limits its members.

use std::time::Duration;

use jiff::SignedDuration;
use rocketmq_client::{Bottleneck, ConsumerLoad, GroupDescription, GroupFlow};
use serde_json::{Value, json};

use crate::output::{
    json::micros,
    table::{cell, table},
};

pub(super) fn text(group: &GroupDescription, flow: Option<GroupFlow>) -> String {
    let mut lines = Vec::new();
    let behind = group.subscribed_queues().filter(|queue| queue.lag() > Some(0));
    let oldest = behind.filter_map(|queue| queue.lag_time).max();
    lines.extend(oldest.map(|oldest| format!("oldest waiting message: {}\n", age(oldest))));
    if let Some(flow) = flow {
        let outlook = match flow.time_to_catch_up() {
            // Such a lag only waits for the next commit, and its rates differ by chance.
            _ if flow.lag == 0 || oldest.is_some_and(|oldest| oldest < COMMIT_DELAY) => "none".to_owned(),
            Some(time) => format!("about {}", age(time)),
            None => "the lag does not shrink at these rates".to_owned(),
        };
        lines.push(format!("rates: {flow}, over {}\ntime to catch up: {outlook}\n", age(flow.period)));
    }
    let loads = group.members.iter().filter_map(|it| Some((&it.id, it.report.as_ref().ok()?.load.as_ref()?)));
    let loads = Vec::from_iter(loads);
    if !loads.is_empty() {
        let rows = loads.iter().map(|(id, load)| {
            let rate = |count: u64| format!("{:.1}", count as f64 / load.period.as_secs_f64().max(1.0));
            vec![
                cell(id),
                rate(load.succeeded),
                rate(load.failed),
                cell(load.bottleneck.as_str()),
                cell(load),
            ]
        });
        lines.push(table(&["MEMBER", "ACKED/S", "FAILED/S", "LIMITED BY", "DETAIL"], rows));
    }
    for bottleneck in loads.iter().map(|(_, load)| load.bottleneck) {
        let remedy = format!("remedy for {}: {}\n", bottleneck.as_str(), bottleneck.remedy());
        if !matches!(bottleneck, Bottleneck::Nothing | Bottleneck::Unknown) && !lines.contains(&remedy) {
            lines.push(remedy);
        }
    }
    lines.concat()
}

pub(super) fn flow_json(flow: GroupFlow) -> Value {
    json!({
        "period_ms": micros(flow.period) / 1000,
        "in_per_second": flow.rate_in(),
        "out_per_second": flow.rate_out(),
        "catch_up_ms": flow.time_to_catch_up().map(|time| micros(time) / 1000),
    })
}

pub(super) fn member_json(load: &ConsumerLoad) -> Value {
    let message = load.message.as_ref().map(|message| {
        let queue = &message.queue;
        json!({ "topic": queue.topic(), "broker": queue.broker(), "queue_id": queue.id(), "offset": message.offset })
    });
    json!({
        "bottleneck": load.bottleneck.as_str(),
        "detail": load.to_string(),
        "remedy": load.bottleneck.remedy(),
        "falling_behind": load.is_falling_behind,
        "period_ms": micros(load.period) / 1000,
        "succeeded": load.succeeded,
        "failed": load.failed,
        "lag": load.lag,
        "lag_growth": load.lag_growth,
        "busy_handlers": load.busy_handlers,
        "max_handlers": load.max_handlers,
        "processing_us": load.processing_time.map(micros),
        "max_rate": load.max_rate,
        "message": message,
    })
}

/// In milliseconds below a second, else such as `2h 5m 3s`.
pub(super) fn age(age: Duration) -> String {
    let rounded = match age.as_secs() {
        0 => SignedDuration::from_millis(age.subsec_millis().into()),
        seconds => SignedDuration::from_secs(seconds.try_into().unwrap_or(i64::MAX)),
    };
    format!("{rounded:#}")
}

/// Java's members commit every 5 s.
const COMMIT_DELAY: Duration = Duration::from_secs(6);
