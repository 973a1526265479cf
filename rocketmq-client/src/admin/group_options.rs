//! The settings of a consumer group.

use crate::protocol::admin::group_config::SubscriptionGroup;

/// A consumer group's settings on a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOptions {
    /// Whether the group may receive messages. Default `true`.
    pub is_enabled: bool,
    /// Whether its members may use broadcasting. Default `true`.
    pub allows_broadcast: bool,
    /// Whether a proxy delivers to its gRPC consumers in order. Default `false`. Brokers before 5.0 do not
    /// store it.
    pub is_ordered: bool,
    /// The number of queues of the retry topic. With 0, the broker discards the messages that Java's
    /// consumers send back. Default 1, at most `i32::MAX`.
    pub retry_queues: u32,
    /// How many times a message is retried for consumers that have no limit of their own. Default 16, at most
    /// `i32::MAX`.
    ///
    /// This crate's consumers ignore it. Set their
    /// [`max_attempts`](crate::GroupConsumerBuilder::max_attempts) instead.
    pub max_retries: u32,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self::of(&SubscriptionGroup::default())
    }
}

impl GroupOptions {
    pub(super) fn of(group: &SubscriptionGroup) -> Self {
        Self {
            is_enabled: group.consume_enable,
            allows_broadcast: group.consume_broadcast_enable,
            is_ordered: group.consume_message_orderly,
            retry_queues: group.retry_queue_nums.try_into().unwrap_or(0),
            max_retries: group.retry_max_times.try_into().unwrap_or(0),
        }
    }
}

/// The settings that [`Admin::update_group`](crate::Admin::update_group) changes. [`GroupOptions`] describes
/// each field. `None`, the default, leaves a setting unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupChange {
    /// Whether the group may receive messages.
    pub is_enabled: Option<bool>,
    /// Whether its members may use broadcasting.
    pub allows_broadcast: Option<bool>,
    /// Whether a proxy delivers to its gRPC consumers in order.
    pub is_ordered: Option<bool>,
    /// The number of queues of the retry topic.
    pub retry_queues: Option<u32>,
    /// See [`GroupOptions::max_retries`], which this crate's consumers ignore.
    pub max_retries: Option<u32>,
}

impl From<GroupOptions> for GroupChange {
    fn from(options: GroupOptions) -> Self {
        Self {
            is_enabled: Some(options.is_enabled),
            allows_broadcast: Some(options.allows_broadcast),
            is_ordered: Some(options.is_ordered),
            retry_queues: Some(options.retry_queues),
            max_retries: Some(options.max_retries),
        }
    }
}

impl GroupChange {
    /// The body of the request that makes this change to `group`.
    pub(super) fn apply(self, mut group: SubscriptionGroup) -> SubscriptionGroup {
        let number = |new: Option<u32>, old| new.map_or(old, |new| new.try_into().unwrap_or(i32::MAX));
        // A request's attributes are interpreted as changes. Sending none keeps the current ones.
        group.others.remove("attributes");
        SubscriptionGroup {
            consume_enable: self.is_enabled.unwrap_or(group.consume_enable),
            consume_broadcast_enable: self.allows_broadcast.unwrap_or(group.consume_broadcast_enable),
            consume_message_orderly: self.is_ordered.unwrap_or(group.consume_message_orderly),
            retry_queue_nums: number(self.retry_queues, group.retry_queue_nums),
            retry_max_times: number(self.max_retries, group.retry_max_times),
            ..group
        }
    }
}
