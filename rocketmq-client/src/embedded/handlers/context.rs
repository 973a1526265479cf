//! The broker that handles a request.

use crate::{
    embedded::{
        refusal::RequestRefusal,
        state::{
            BrokerNode, ClusterState,
            deliveries::GroupQueue,
            topic::{QueueKey, TopicConfig},
        },
    },
    protocol::{code, json::QueueName, route::TopicRoute},
};

/// The broker that handles a request, with the state that all brokers share.
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokerContext<'a> {
    pub(super) state: &'a ClusterState,
    /// The index of the broker.
    pub(super) index: usize,
    pub(super) node: &'a BrokerNode,
}

impl BrokerContext<'_> {
    /// The key of a queue at this broker.
    pub(super) fn queue(self, topic: &str, queue_id: i32) -> QueueKey<'_> {
        QueueKey { broker: self.index, topic, queue_id }
    }

    /// A queue as `group` reads it.
    pub(super) fn group_queue(self, group: &str, queue: QueueKey<'_>) -> GroupQueue {
        let QueueKey { broker, topic, queue_id } = queue;
        GroupQueue { broker, group: group.to_owned(), topic: topic.to_owned(), queue_id }
    }

    /// A queue's name in JSON bodies.
    pub(super) fn queue_name(self, queue: QueueKey<'_>) -> QueueName {
        QueueName {
            broker_name: self.node.name.as_ref().into(),
            queue_id: queue.queue_id,
            topic: queue.topic.into(),
        }
    }

    /// The offset that `group` has committed, or has reached by acks.
    pub(super) fn committed(self, group: &str, queue: QueueKey<'_>) -> Option<i64> {
        self.state.committed(&self.group_queue(group, queue))
    }

    /// Removes the offsets and deliveries of each group and topic that `matches` accepts.
    pub(super) fn forget(self, matches: impl Fn(&str, &str) -> bool) {
        self.forget_deliveries(&matches);
        self.state.committed_offsets.remove(self.index, &matches);
    }

    /// Like [`forget`](Self::forget), but only removes POP deliveries.
    pub(super) fn forget_deliveries(self, matches: impl Fn(&str, &str) -> bool) {
        let of_queue = |queue: &GroupQueue| queue.broker == self.index && matches(&queue.group, &queue.topic);
        self.state.deliveries.remove(of_queue);
        self.state.ordered_deliveries.remove(of_queue);
    }

    /// The settings of a topic at this broker; refused if the broker does not have it.
    pub(super) fn topic_config(self, topic: &str) -> Result<TopicConfig, RequestRefusal> {
        self.state.store.config(self.index, topic).ok_or_else(|| {
            let remark = format!("topic[{topic}] not exist, apply first please!");
            RequestRefusal::new(code::TOPIC_NOT_EXIST, remark)
        })
    }

    /// The settings of the topic of `queue`; refused if `group` cannot read the topic, or it has no such
    /// queue. `verb` is what real brokers call the operation in their remarks.
    pub(super) fn readable_topic(
        self,
        group: &str,
        queue: QueueKey<'_>,
        verb: &str,
    ) -> Result<TopicConfig, RequestRefusal> {
        let QueueKey { topic, queue_id, .. } = queue;
        let config = self.topic_config(topic)?;
        if config.perm & TopicRoute::PERM_READ == 0 {
            let remark = format!("the topic[{topic}] {verb} message is forbidden");
            return Err(RequestRefusal::new(code::NO_PERMISSION, remark));
        }
        if self.state.group_settings.is_disabled(self.index, group) {
            let remark = format!("subscription group no permission, {group}");
            return Err(RequestRefusal::new(code::NO_PERMISSION, remark));
        }
        if !(0..config.read_queues).contains(&queue_id) {
            return Err(RequestRefusal::invalid_parameter(format!(
                "queueId[{queue_id}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{}] consumer:[{group}]",
                config.read_queues
            )));
        }
        Ok(config)
    }
}
