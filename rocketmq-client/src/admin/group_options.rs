//! The settings of a consumer group.

use crate::protocol::admin::group_config::SubscriptionGroup;

/// The settings that a broker has for a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOptions {
    /// Whether the group may receive messages. Default `true`.
    pub is_enabled: bool,
    /// Whether its members may use broadcasting. Default `true`.
    pub allows_broadcast: bool,
    /// Whether a proxy delivers to its gRPC consumers in order. Default `false`. Brokers before 5.0 do not store it.
    pub is_ordered: bool,
    /// The number of queues of the retry topic. With 0, the broker discards the messages that Java's consumers send back. Default 1, at most `i32::MAX`.
    pub retry_queues: u32,
    /// How often a message is retried for consumers that have no limit of their own. Default 16, at most `i32::MAX`.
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

    pub(super) fn for_group(self, group_name: String) -> SubscriptionGroup {
        SubscriptionGroup {
            group_name,
            consume_enable: self.is_enabled,
            consume_broadcast_enable: self.allows_broadcast,
            consume_message_orderly: self.is_ordered,
            retry_queue_nums: self.retry_queues.try_into().unwrap_or(i32::MAX),
            retry_max_times: self.max_retries.try_into().unwrap_or(i32::MAX),
        }
    }
}
