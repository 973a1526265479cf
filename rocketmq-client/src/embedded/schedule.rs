//! Delayed messages. A broker keeps them in a topic of its own, and copies each to its topic when it is due.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    refusal::RequestRefusal,
    state::{
        ClusterState,
        scheduled::ScheduledMessage,
        store::{MessageContent, NewMessage, RetainedMessage},
        topic::{QueueKey, TopicName},
    },
};
use crate::{
    message::properties::{self, DELAY, TIMER_DELAY_MS, TIMER_DELAY_SEC, TIMER_DELIVER_MS},
    protocol::{code, produce::send::SendRequest},
    runtime::{
        system::{unix_millis, unix_time},
        time::until,
    },
};

/// How long the message with these `properties` is delayed. `None` if it is not.
///
/// # Errors
///
/// A timer is not a number, or its delay is longer than the limit of a broker.
pub(super) fn delay(state: &ClusterState, properties: &str) -> Result<Option<Duration>, RequestRefusal> {
    let get = |name| properties::get(properties, name);
    if let Some(Ok(level @ 1..)) = get(DELAY).map(str::parse::<u64>) {
        return Ok(Some(level_delay(state, level)));
    }
    let Some((name, value)) = TIMERS.into_iter().find_map(|name| Some((name, get(name)?))) else {
        return Ok(None);
    };
    let value: i64 = value.parse().map_err(|_| {
        RequestRefusal::new(
            code::MESSAGE_ILLEGAL,
            format!("timer message illegal, {name} is not a whole number"),
        )
    })?;
    // A negative value is a time in the past, so the message is due at once.
    let value = u64::try_from(value).unwrap_or(0);
    let delay = match name {
        TIMER_DELAY_SEC => Duration::from_secs(value),
        TIMER_DELAY_MS => Duration::from_millis(value),
        _ => Duration::from_millis(value).saturating_sub(unix_time()),
    };
    if delay > MAX_DELAY {
        let remark = "timer message illegal, the delay time should not be bigger than the max delay 259200s";
        return Err(RequestRefusal::new(code::MESSAGE_ILLEGAL, remark));
    }
    Ok(Some(delay).filter(|delay| !delay.is_zero()))
}

/// The delay of a level from 1 on. A level above the highest one is the highest one.
pub(super) fn level_delay(state: &ClusterState, level: u64) -> Duration {
    let level = usize::try_from(level).unwrap_or(usize::MAX).clamp(1, state.delay_levels.len());
    state.delay_levels[level - 1]
}

/// Delivers each message when it is due. Runs until it is aborted.
pub(super) async fn run(state: Arc<ClusterState>) {
    loop {
        deliver_due(&state);
        until(state.scheduled.next_due(), state.scheduled.added()).await;
    }
}

fn deliver_due(state: &ClusterState) {
    let _moving = state.moving.lock();
    while let Some(message) = state.scheduled.take_due(Instant::now()) {
        if deliver(state, &TopicName::of_delayed(), message.clone()).is_err() {
            // The store is full, or has too many topics.
            state.scheduled.add(Instant::now() + FULL_STORE_PAUSE, message);
        }
    }
}

/// The content of a message that is kept in the topic `kept_in` until it is delivered.
pub(super) fn kept_message(
    state: &ClusterState,
    kept_in: &TopicName,
    message: &ScheduledMessage,
) -> Option<RetainedMessage> {
    let queue = QueueKey { broker: message.broker, topic: kept_in.as_str(), queue_id: 0 };
    state.store.scan(queue, message.offset, 1, |_| true).messages.into_iter().next()
}

/// Copies a message from the topic `kept_in` to its own topic.
pub(super) fn deliver(
    state: &ClusterState,
    kept_in: &TopicName,
    message: ScheduledMessage,
) -> Result<(), RequestRefusal> {
    let Some(stored) = kept_message(state, kept_in, &message) else { return Ok(()) };
    let ScheduledMessage { broker, topic, queue_id, create_topic, .. } = message;
    let mut kept = String::new();
    for (name, value) in properties::decode(&stored.content.properties) {
        // A real broker does not apply a timer again when a consumer forwards the message.
        if !TIMERS.contains(&name) {
            properties::push(&mut kept, name, [value]);
        }
    }
    let content = MessageContent {
        properties: kept,
        sys_flag: match stored.content.sys_flag {
            flag if flag & TRANSACTION == SendRequest::HALF_MESSAGE => flag ^ TRANSACTION,
            flag => flag,
        },
        store_timestamp_ms: unix_millis(),
        ..MessageContent::clone(&stored.content)
    };
    state.store.append(NewMessage { broker, topic, queue_id, create_topic, content })?;
    Ok(())
}

/// The properties that set a timer, in their order of precedence.
const TIMERS: [&str; 3] = [TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS];
/// The bits of `sysFlag` for the state of a transaction (`MessageSysFlag`). All of them change with a commit.
const TRANSACTION: i32 = 0xC;
/// `MessageStoreConfig.timerMaxDelaySec`.
pub(super) const MAX_DELAY: Duration = Duration::from_hours(3 * 24);
/// The time until the next try to deliver to a full store.
const FULL_STORE_PAUSE: Duration = Duration::from_secs(1);
