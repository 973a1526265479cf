//! `--create`: creates the topics and groups that are missing, and changes nothing that exists.

use std::{collections::BTreeSet, num::NonZeroU16, time::Duration};

use rocketmq_client::{AdminError, BrokerSelection, GroupOptions, TopicBroker, TopicOptions};
use rocketmq_transport::Excerpt;
use tokio::time::{Instant, sleep};

use super::{
    args::CopyArgs,
    cluster::{Cluster, Topic},
};
use crate::{error::CommandError, output::stderr};

/// The name of a broker, and its number of queues.
type Share<'a> = (&'a String, NonZeroU16);

/// `originals` are the topics of `from`.
pub(super) async fn missing(
    originals: &[Topic<'_>],
    from: &Cluster<'_>,
    to: &Cluster<'_>,
    args: &CopyArgs,
) -> Result<(), CommandError> {
    let routes = to.complete_routes().await?;
    let brokers = match to.expected {
        [] => to.masters().await.map_err(|error| to.failed(error))?,
        named => BTreeSet::from_iter(named).into_iter().cloned().collect(),
    };
    let mut untyped = Vec::new();
    for (original, name) in originals.iter().zip(&to.topics) {
        let mut shares = divide(original.write_queues(), &brokers);
        if let Some(route) = routes.get(name.as_str()) {
            if !is_unfinished(to, name, &route.entries, &shares).await {
                continue;
            }
            shares.retain(|(broker, _)| route.entries.iter().all(|it| it.name != **broker));
        }
        if !create_topic(original, to, name, &shares).await? {
            untyped.push(name.as_str());
        }
        warn_of_progress(original, &args.group).await;
    }
    if !untyped.is_empty() {
        stderr::print(&format!(
            "note: the source has no message type for {}, so it is unset. Apache's proxy then accepts only normal \
             messages; set another type with `rmq topic create --update --message-type`",
            untyped.join(", ")
        ));
    }
    let of_source =
        BTreeSet::from_iter(originals.iter().flat_map(|topic| &topic.brokers).map(|it| it.name.clone()));
    create_group(from, &args.group, GroupOptions::default(), of_source.into_iter().collect()).await?;
    for group in &args.groups {
        // The checks before the move report a group that the source does not have.
        if let Some(options) = group_options(from, group).await? {
            create_group(to, group, options, brokers.clone()).await?;
        }
    }
    Ok(())
}

/// Warns that a new topic will lack what `group` has passed, as after a rehearsal with the same group.
async fn warn_of_progress(original: &Topic<'_>, group: &str) {
    let committed = original.cluster.offsets.committed(group, original.queues.clone()).await;
    if committed.iter().any(|(_, offset)| matches!(offset, Ok(Some(1..)))) {
        let topic = original.name;
        stderr::print(&format!(
            "warning: {group} has already read a part of {topic}, which the new topic will lack; to copy \
             everything, use a new --group"
        ));
    }
}

/// Divides `total` queues among `brokers` as evenly as possible. Omits a broker that gets none.
fn divide(total: u32, brokers: &[String]) -> Vec<Share<'_>> {
    let (total, count) = (usize::try_from(total.max(1)).unwrap_or(usize::MAX), brokers.len());
    let queues =
        |index| u16::try_from(total / count + usize::from(index < total % count)).unwrap_or(u16::MAX);
    brokers
        .iter()
        .enumerate()
        .filter_map(|(index, broker)| Some((broker, NonZeroU16::new(queues(index))?)))
        .collect()
}

/// Whether an earlier run has created the topic at only some brokers. More queues would move the keys of a
/// topic that is in use, so it must never have had a message.
async fn is_unfinished(to: &Cluster<'_>, topic: &str, route: &[TopicBroker], shares: &[Share<'_>]) -> bool {
    let is_share = |it: &TopicBroker| {
        shares
            .iter()
            .any(|(broker, queues)| **broker == it.name && u32::from(queues.get()) == it.write_queues)
    };
    if route.len() == shares.len() || !route.iter().all(is_share) {
        return false;
    }
    let Ok(queues) = to.offsets.queues(topic).await else { return false };
    !queues.is_empty() && to.offsets.latest(queues).await.iter().all(|(_, end)| matches!(end, Ok(0)))
}

/// Creates `topic` like the `original`, and waits for its route. Returns whether it has a message type.
async fn create_topic(
    original: &Topic<'_>,
    to: &Cluster<'_>,
    topic: &str,
    shares: &[Share<'_>],
) -> Result<bool, CommandError> {
    let from = original.cluster;
    let outcomes = from.admin.topic_settings(original.name).await.map_err(|error| from.failed(error))?;
    let settings: Result<Vec<_>, _> = outcomes.into_iter().map(|outcome| outcome.result).collect();
    let settings = settings.map_err(|error| from.failed(error))?;
    let message_type = settings.iter().find_map(|it| it.message_type);
    for (broker, queues) in shares {
        let mut options = TopicOptions::from(*queues);
        options.message_type = message_type;
        let selection = BrokerSelection::Named(vec![(*broker).clone()]);
        to.admin.create_topic(topic, options, &selection).await.map_err(|error| to.failed(error))?;
    }
    let list = Vec::from_iter(
        shares.iter().map(|(broker, queues)| format!("{queues} at {}", Excerpt::name(broker))),
    );
    stderr::print(&format!("created the topic {topic}, with these queues: {}", list.join(", ")));
    if settings.iter().any(|it| it.is_compacted || it.is_ordered) {
        stderr::print(&format!("warning: the compaction and the order flag of {topic} are not copied"));
    }
    // The wait also keeps the next topic from hiding this one from the name servers.
    let began = Instant::now();
    loop {
        let route = to.admin.route(topic).await.unwrap_or_default();
        if shares.iter().all(|(broker, _)| route.iter().any(|it| it.name == **broker)) {
            return Ok(message_type.is_some());
        }
        if began.elapsed() > to.max_outage.max(to.timeout) {
            return Err(
                to.failed(format_args!("the name servers do not list all brokers of the new topic {topic}"))
            );
        }
        sleep(ROUTE_INTERVAL).await;
    }
}

/// The settings of `group`, if the cluster has it. Changed ones win over the defaults, which a broker has if
/// it has created the group by itself.
async fn group_options(from: &Cluster<'_>, group: &str) -> Result<Option<GroupOptions>, CommandError> {
    let found = match from.admin.describe_group(group).await {
        Err(AdminError::GroupNotFound(_)) => return Ok(None),
        found => found.map_err(|error| from.failed(error))?,
    };
    let mut changed = None;
    for outcome in
        found.brokers.into_iter().filter(|it| from.expected.iter().any(|name| **name == *it.broker))
    {
        let options = outcome.result.map_err(|error| from.failed(error))?.options;
        changed = changed.or(options.filter(|it| *it != GroupOptions::default()));
    }
    Ok(Some(changed.unwrap_or_default()))
}

async fn create_group(
    cluster: &Cluster<'_>,
    group: &str,
    options: GroupOptions,
    brokers: Vec<String>,
) -> Result<(), CommandError> {
    let outcomes = cluster.admin.create_group(group, options, &BrokerSelection::Named(brokers)).await;
    let created = outcomes.and_then(|outcomes| outcomes.into_iter().try_for_each(|outcome| outcome.result));
    created.map_err(|error| cluster.failed(format_args!("the group {group} cannot be created: {error}")))
}

const ROUTE_INTERVAL: Duration = Duration::from_millis(200);
