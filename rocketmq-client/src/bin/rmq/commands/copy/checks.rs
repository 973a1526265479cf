//! What must hold before a copy starts, while it runs, and before it counts as complete.

use std::{error::Error, fmt::Display, time::Duration};

use rocketmq_client::{
    Admin, AdminError, Client, MessageQueue, Offsets, TopicBroker,
    cli_bridge::{
        copies::{is_group, qualified},
        other_member, retries,
    },
};
use rocketmq_transport::Excerpt;
use tokio::time::sleep;

use crate::{error::CommandError, output::stderr};

/// The source or the target, with its route at the start.
pub(super) struct Topic<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a str,
    pub(super) brokers: Vec<TopicBroker>,
    pub(super) offsets: Offsets,
    admin: Admin,
    timeout: Duration,
}

impl<'a> Topic<'a> {
    /// Looks up the route. Fails if a master is missing: the source would be incomplete, and the target would
    /// get messages in other queues than in the last run.
    pub(super) async fn find(
        side: &str,
        client: &'a Client,
        name: &'a str,
        timeout: Duration,
    ) -> Result<Self, CommandError> {
        let admin = client.admin().timeout(timeout);
        let route = admin.route_listing(name).await.map_err(|error| match error {
            AdminError::InvalidTopic(_) => CommandError::usage(format_args!("the {side}: {error}")),
            _ => failed(side, error),
        })?;
        stderr::warn_if_partial(&route);
        if let Some(broker) = route.entries.iter().find(|broker| broker.master.is_none()) {
            return Err(failed(side, format_args!("broker {} has no master", Excerpt::name(&broker.name))));
        }
        let offsets = client.offsets().timeout(timeout);
        Ok(Self { client, name, brokers: route.entries, offsets, admin, timeout })
    }
}

/// The error for a failure at `side`.
pub(super) fn failed(side: &str, error: impl Display) -> CommandError {
    CommandError::failed(format_args!("the {side}: {error}"))
}

pub(super) async fn before_start(from: &Topic<'_>, to: &Topic<'_>, group: &str) -> Result<(), CommandError> {
    if !is_group(from.client, group) {
        return Err(AdminError::InvalidGroup.into());
    }
    if is_same(from, to).await {
        return Err(CommandError::usage("the source and the target are the same topic"));
    }
    if let Some(broker) = from.brokers.iter().find(|it| !it.is_readable || it.read_queues < it.write_queues) {
        let name = Excerpt::name(&broker.name);
        return Err(failed("source", format_args!("broker {name} has queues that are closed for reading")));
    }
    is_alone(from, group).await
}

/// Returns once `group` has another member, such as a service that someone has started again.
pub(super) async fn until_member_joins(from: &Topic<'_>, group: &str) -> CommandError {
    loop {
        sleep(MEMBERS_INTERVAL).await;
        if let Err(error) = is_alone(from, group).await {
            return error;
        }
    }
}

/// Fails if `group` has another member. It would miss what is copied, or wait for the copy.
async fn is_alone(from: &Topic<'_>, group: &str) -> Result<(), CommandError> {
    let Some(member) = other_member(from.client, group, from.name, from.timeout).await else { return Ok(()) };
    Err(CommandError::failed(format_args!(
        "the group has a running member, {}, which would miss what is copied; stop it, or choose another group",
        Excerpt::name(&member)
    )))
}

async fn is_same(from: &Topic<'_>, to: &Topic<'_>) -> bool {
    if qualified(from.client, from.name) != qualified(to.client, to.name) {
        return false;
    }
    for broker in &from.brokers {
        let Some(namesake) = to.brokers.iter().find(|it| it.name == broker.name) else { continue };
        // Through a proxy, the same broker has another address.
        if namesake.master == broker.master || has_same_message(from, to, broker).await {
            return true;
        }
    }
    false
}

/// Whether both topics end a queue of `broker` with the same record. A copy has another offset id.
async fn has_same_message(from: &Topic<'_>, to: &Topic<'_>, broker: &TopicBroker) -> bool {
    let mut queues = from.offsets.queues(from.name).await.unwrap_or_default();
    queues.retain(|queue| queue.broker() == broker.name);
    let ends = from.offsets.latest(queues).await;
    let Some((queue, end)) =
        ends.iter().find_map(|(queue, end)| Some((queue, *end.ok().filter(|it| **it > 0)?)))
    else {
        return false;
    };
    let last = async |topic: &Topic<'_>| {
        let queue = MessageQueue::new(topic.name, queue.broker(), queue.id());
        let message =
            topic.admin.read_queue(&queue, end - 1).await.ok()?.messages.into_iter().next()?.ok()?;
        Some((message.offset_message_id(), message.stored_at()))
    };
    let (original, other) = tokio::join!(last(from), last(to));
    original.is_some() && original == other
}

/// Fails if `group` has retries that it has not consumed. Its offsets in the topic have passed those
/// messages, so they were not copied.
pub(super) async fn no_retries_wait(from: &Topic<'_>, group: &str) -> Result<(), CommandError> {
    let waiting = retries::waiting(from.client, group, from.name, from.timeout).await;
    let waiting = waiting.map_err(|error| {
        CommandError::failed(format_args!("the group's retries cannot be counted: {error}"))
    })?;
    let Some((topic, count)) = waiting.first() else { return Ok(()) };
    Err(CommandError::failed(format_args!(
        "{count} retries of the group still wait in {}, and were not copied; let the group's service handle \
         them, or copy that topic too",
        Excerpt::name(topic)
    )))
}

/// The number of offsets before `ends` that `group` has not passed. Fails if its offset is past an end, and
/// so says nothing about the messages that the queue has now.
pub(super) async fn unread(
    offsets: &Offsets,
    group: &str,
    ends: &[(MessageQueue, i64)],
) -> Result<i64, Box<dyn Error>> {
    let ends = Vec::from_iter(ends.iter().filter(|(_, end)| *end > 0));
    let queues = || Vec::from_iter(ends.iter().map(|(queue, _)| queue.clone()));
    let (firsts, committed) = tokio::join!(offsets.earliest(queues()), offsets.committed(group, queues()));
    let committed = committed.into_complete()?;
    if let Some((_, (queue, _))) = committed.iter().zip(&ends).find(|((_, it), (_, end))| *it > Some(*end)) {
        return Err(format!(
            "the group's offset is past the end of {queue}, which was recreated or has lost messages; use \
             another group, or reset this one with `rmq group reset`"
        )
        .into());
    }
    let starts = firsts.into_complete()?.into_iter().zip(committed);
    let starts = starts.map(|((_, first), (_, committed))| first.max(committed.unwrap_or(0)));
    Ok(starts.zip(ends).map(|(start, (_, end))| (end - start).max(0)).sum())
}

const MEMBERS_INTERVAL: Duration = Duration::from_secs(5);
