//! The share of a member in one topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{member::Member, settings::guarded};
use crate::{message::queue::MessageQueue, offsets::readable_queues, protocol::route::TopicRoute};

/// The readable queues in the order in which Java divides them.
pub(super) fn sorted_queues(topic: &Arc<str>, route: &TopicRoute) -> Vec<MessageQueue> {
    let mut queues = readable_queues(topic, route);
    if route.topic_queue_mapping_by_broker.is_empty() {
        queues.sort_by(|one, other| one.broker().encode_utf16().cmp(other.broker().encode_utf16()));
    } else {
        // For Java, all queues of a static topic are at one logical broker.
        queues.sort_by_key(MessageQueue::id);
    }
    queues
}

/// The members that any of the brokers lists, in Java's order. One broker alone may have restarted, and know only some.
pub(super) fn merged_members<'a>(lists: impl Iterator<Item = &'a Vec<String>>) -> Vec<String> {
    let mut entries = BTreeSet::new();
    for list in lists {
        // The others give a share to each entry of an id that is listed twice.
        let mut counts = BTreeMap::new();
        entries.extend(
            list.iter().map(|id| (id, *counts.entry(id).and_modify(|count| *count += 1).or_insert(0))),
        );
    }
    let mut members: Vec<_> = entries.into_iter().map(|(id, _)| id.clone()).collect();
    members.sort_by(|one, other| one.encode_utf16().cmp(other.encode_utf16()));
    members
}

/// `None` if the strategy has panicked.
pub(super) fn share(
    member: &Member,
    members: &[String],
    queues: &[MessageQueue],
) -> Option<BTreeSet<MessageQueue>> {
    if member.file.is_some() || queues.is_empty() {
        return Some(queues.iter().cloned().collect());
    }
    let topic: Arc<str> = member.client.routes.namespace().qualify(queues[0].topic()).into();
    let qualify = |queue: &MessageQueue| {
        MessageQueue::new(Arc::clone(&topic), Arc::clone(queue.shared_broker()), queue.id())
    };
    let qualified: Vec<_> = queues.iter().map(qualify).collect();
    let own = BTreeSet::from_iter(guarded("strategy", || {
        member.settings.strategy.allocate(&member.id, members, &qualified)
    })?);
    Some(
        queues
            .iter()
            .zip(&qualified)
            .filter(|(_, name)| own.contains(name))
            .map(|(queue, _)| queue.clone())
            .collect(),
    )
}
