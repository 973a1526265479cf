//! What `rmq group` needs beyond [`Admin`].

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rocketmq_transport::RequestDeadline;

use super::protocol::topic_groups::GetTopicGroups;
use crate::{
    admin::{
        Admin, AdminError, BrokerOutcome, BrokerSelection, GroupListing, QueueReset, ResetPoint,
        groups::list,
        outcome::BrokerCaller,
        reset::request::{Reset, after_a_change},
    },
    message::queue::MessageQueue,
    protocol::admin::{group_config::GetAllGroups, group_progress::GetConsumeStats},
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

/// Like [`Admin::groups`]. With a `topic`, lists only the groups that read it, at its brokers.
///
/// With `counts_lag`, each group comes with its lag at the broker, in `topic` or else in all topics. It is
/// `None` for a group without offsets there. A queue without an offset counts from 0, since telling the two
/// apart would take further requests.
pub async fn list_groups(
    admin: &Admin,
    topic: Option<&str>,
    counts_lag: bool,
) -> Result<Vec<BrokerOutcome<Vec<(GroupListing, Option<i64>)>>>, AdminError> {
    let deadline = RequestDeadline::after(admin.timeout);
    let targets = match topic {
        Some(topic) => admin.targets_of_topic(topic, deadline).await?,
        None => admin.targets(&BrokerSelection::All, deadline).await?,
    };
    let topic = topic.map(|topic| admin.qualify(topic));
    let topic = topic.as_deref();
    let list = |broker: BrokerCaller| async move {
        let readers = match topic {
            Some(topic) => Some(broker.read("list of groups", &GetTopicGroups { topic }).await?.group_list),
            None => None,
        };
        let groups = list(&broker, readers.as_ref()).await?;
        let mut lags = vec![None; groups.len()];
        if counts_lag {
            let reads = Vec::from_iter(groups.iter().map(|group| lag(&broker, &group.name, topic)));
            lags = stream::iter(reads).buffered(MAX_LAG_READS).try_collect().await?;
        }
        Ok(groups.into_iter().zip(lags).collect())
    };
    Ok(admin.fan_out(targets, deadline, list).await)
}

async fn lag(broker: &BrokerCaller, group: &str, topic: Option<&str>) -> Result<Option<i64>, AdminError> {
    // If asked about one topic, the broker would list it even for a group without offsets.
    let request = GetConsumeStats { group: &broker.admin.qualify(group), topic: None };
    let queues = broker.read("list of offsets", &request).await?.offset_table.0;
    broker.renew();
    let queues = queues.iter().filter(|(queue, _)| topic.is_none_or(|topic| queue.topic == topic));
    let lags = queues.map(|(_, it)| it.broker_offset.saturating_sub(it.consumer_offset.max(0)).max(0));
    Ok(lags.reduce(i64::saturating_add))
}

/// The change of a group's offset in `queue`.
#[must_use]
pub const fn queue_reset(queue: MessageQueue, from: Option<i64>, to: i64) -> QueueReset {
    QueueReset { queue, from, to }
}

/// Stores the targets of `resets` as the offsets of `group`, which must be stopped. They replace a reset that
/// is still pending. The queues of a topic have to be adjacent.
pub async fn overwrite_offsets(
    admin: &Admin,
    group: &str,
    resets: &[QueueReset],
) -> Result<Vec<BrokerOutcome<()>>, AdminError> {
    let deadline = RequestDeadline::after(admin.timeout);
    let brokers = BrokerSelection::Named(resets.iter().map(|it| it.queue.broker().to_owned()).collect());
    let overwrite = |broker: BrokerCaller| async move {
        let own = Vec::from_iter(resets.iter().filter(|it| *it.queue.broker() == *broker.name).cloned());
        let topics = Vec::from_iter(own.chunk_by(|one, next| one.queue.topic() == next.queue.topic()));
        for (index, queues) in topics.into_iter().enumerate() {
            let reset = Reset::new(admin, group, queues[0].queue.topic(), ResetPoint::Latest)?;
            let stored = reset.overwrite(&broker, queues).await;
            stored.map_err(|error| if index > 0 { after_a_change(error) } else { error })?;
        }
        Ok(())
    };
    Ok(admin.fan_out(admin.targets(&brokers, deadline).await?, deadline, overwrite).await)
}

/// For a group's lag, a broker scans the offsets of all groups, and looks up a message in each queue. That
/// takes one of its 16 admin threads, which also serve queue locks.
const MAX_LAG_READS: usize = 4;
