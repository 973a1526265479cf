//! The state of a consumer group.

use std::{collections::BTreeSet, fmt, ops::Range, time::Duration};

use rocketmq_transport::Excerpt;

use super::{error::AdminError, group_options::GroupOptions, outcome::BrokerOutcome};
use crate::{message::queue::MessageQueue, observe::load::ConsumerLoad};

/// The members and the progress of a consumer group: the result of [`Admin::describe_group`](super::Admin::describe_group).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupDescription {
    /// The members that at least one broker knows, ordered by id. Brokers do not know consumers behind a proxy, nor those that send no
    /// heartbeats. [`GroupAtBroker::delivered_per_second`] shows whether such consumers receive messages.
    pub members: Vec<MemberDescription>,
    /// What each broker has of the group, ordered by name.
    pub brokers: Vec<BrokerOutcome<GroupAtBroker>>,
}

impl GroupDescription {
    /// The queues of the brokers that have responded.
    pub fn queues(&self) -> impl Iterator<Item = &GroupQueue> {
        self.brokers.iter().flat_map(|outcome| &outcome.result).flat_map(|broker| &broker.queues)
    }

    /// Those of them that the members subscribe to, or all if no subscription is known. Brokers keep the offsets of topics that a group has
    /// given up.
    pub fn subscribed_queues(&self) -> impl Iterator<Item = &GroupQueue> {
        let topics = self.subscribed_topics();
        self.queues().filter(move |it| topics.is_empty() || topics.contains(it.queue.topic()))
    }

    /// The dead letters at the brokers that have told. `None` if none has.
    #[must_use]
    pub fn dead_letters(&self) -> Option<DeadLetterCount> {
        let brokers = self.brokers.iter().flat_map(|outcome| &outcome.result);
        brokers.filter_map(|broker| broker.dead_letters).reduce(DeadLetterCount::merge)
    }

    /// The stranded retries at the brokers that have responded.
    pub fn stranded_retries(&self) -> impl Iterator<Item = &StrandedRetries> {
        self.brokers
            .iter()
            .flat_map(|outcome| &outcome.result)
            .flat_map(|broker| &broker.stranded_retries)
            .flatten()
    }

    /// Why brokers that have described the group could not be checked for stranded retries.
    pub fn stranded_retries_errors(&self) -> impl Iterator<Item = &AdminError> {
        let brokers = self.brokers.iter().flat_map(|outcome| &outcome.result);
        brokers.filter_map(|broker| broker.stranded_retries.as_ref().err())
    }

    /// The place of the member with this id in [`members`](Self::members), from 1. `rmq` prints it in place of the long id.
    #[must_use]
    pub fn member_number(&self, id: &str) -> Option<usize> {
        Some(self.members.iter().position(|member| member.id == id)? + 1)
    }

    /// Whether `queue` has an owner, and that one [keeps its order](MemberReport::keeps_queue_order).
    #[must_use]
    pub fn is_read_in_order(&self, queue: &MessageQueue) -> bool {
        let mut reports = self.members.iter().flat_map(|member| &member.report);
        reports.any(|report| report.keeps_queue_order && report.queues.contains(queue))
    }

    /// The id and the load of each member that reports one.
    pub fn loads(&self) -> impl Iterator<Item = (&str, &ConsumerLoad)> {
        self.members
            .iter()
            .filter_map(|member| Some((&*member.id, member.report.as_ref().ok()?.load.as_ref()?)))
    }

    pub(crate) fn subscribed_topics(&self) -> BTreeSet<&str> {
        let of_brokers =
            self.brokers.iter().flat_map(|it| &it.result).flat_map(|broker| &broker.subscriptions);
        let of_members =
            self.members.iter().flat_map(|it| &it.report).flat_map(|report| &report.subscriptions);
        of_brokers.chain(of_members).map(|subscription| subscription.topic.as_str()).collect()
    }
}

/// What one broker has of a consumer group.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupAtBroker {
    /// The settings. `None` if the group was not created at this broker, or was deleted.
    pub options: Option<GroupOptions>,
    /// The ids of the members that are connected to this broker, in alphabetical order.
    pub member_ids: Vec<String>,
    /// `CLUSTERING` or `BROADCASTING`, from the last heartbeat of any member. `None` without members.
    pub message_model: Option<String>,
    /// `CONSUME_PASSIVELY`, `CONSUME_ACTIVELY` or `CONSUME_POP`, from the same heartbeat.
    pub consume_type: Option<String>,
    /// The subscriptions that the broker uses for the group, ordered by topic.
    pub subscriptions: Vec<GroupSubscription>,
    /// The queues of the topics for which the group has offsets or subscriptions, including retry topics, ordered by topic and id.
    pub queues: Vec<GroupQueue>,
    /// The messages per second that the broker has delivered to the group, over the last minute. It is updated every 10 s.
    pub delivered_per_second: f64,
    /// The dead letters that it stores for the group. `None` if it does not tell, for example because the user may not ask.
    pub dead_letters: Option<DeadLetterCount>,
    /// The retries that the group's consumers do not read. An error if the retry topics cannot be queried,
    /// for example because the user lacks that right.
    pub stranded_retries: Result<Vec<StrandedRetries>, AdminError>,
}

/// Unread messages in the retry topic of a kind of consumer that the group does not use.
///
/// A [`PopConsumer`](crate::PopConsumer) and a [`GroupConsumer`](crate::GroupConsumer) each read only their own
/// retry topic. Running members show which kind a group uses. Without members, a group that has ever had a
/// `GroupConsumer` counts as that kind. [`Admin::recover_retries`](super::Admin::recover_retries) moves the
/// messages. `Display` gives one line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StrandedRetries {
    /// The queue of the retry topic.
    pub queue: MessageQueue,
    /// The offsets of the unread messages.
    pub offsets: Range<i64>,
    /// The topic whose POP retries these are. `None` for the retries of group consumers.
    pub pop_topic: Option<String>,
}

impl StrandedRetries {
    /// The number of messages.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.offsets.end.abs_diff(self.offsets.start)
    }
}

impl fmt::Display for StrandedRetries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let readers = if self.pop_topic.is_some() { "POP" } else { "group" };
        write!(f, "{} in {} (read only by {readers} consumers)", self.count(), Excerpt::text(&self.queue))
    }
}

/// The stored dead letters of a consumer group, including those that were resent. `Display` gives one line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterCount {
    /// Their number.
    pub count: u64,
    /// The age of the newest, by the local clock. `None` without any.
    pub newest_age: Option<Duration>,
}

impl fmt::Display for DeadLetterCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count)?;
        let Some(age) = self.newest_age else { return Ok(()) };
        write!(f, ", the newest {} old", humantime::format_duration(Duration::from_secs(age.as_secs())))
    }
}

impl DeadLetterCount {
    pub(super) fn merge(self, other: Self) -> Self {
        let newest_age = self.newest_age.into_iter().chain(other.newest_age).min();
        Self { count: self.count.saturating_add(other.count), newest_age }
    }
}

impl GroupAtBroker {
    /// Whether the broker has settings, members or offsets of the group.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.options.is_some() || !self.member_ids.is_empty() || !self.queues.is_empty()
    }
}

/// The progress of a consumer group in one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupQueue {
    /// The queue.
    pub queue: MessageQueue,
    /// The next offset that the group will read. `None` if it has committed none. Brokers before 5.0 may report 0 instead.
    pub committed: Option<i64>,
    /// The offset that the next message will have.
    pub latest: i64,
    /// The age of the oldest stored message that is not committed, by the clock of the broker, or by the local one if the queue is
    /// only for reading. Zero without a lag. `None` without a committed offset, or if the broker has no time for the queue.
    pub lag_time: Option<Duration>,
    /// The ids of the members that report the queue as theirs. Members that use POP own no queues.
    pub owners: Vec<String>,
}

impl GroupQueue {
    /// The number of messages from the committed offset on, including those that the filter excludes. `None` without a committed offset.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        self.committed.map(|committed| self.latest.saturating_sub(committed).max(0))
    }
}

/// A member of a consumer group.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberDescription {
    /// The client id.
    pub id: String,
    /// The address from which it is connected to one of the brokers.
    pub address: String,
    /// The language that its client declares, such as `JAVA`.
    pub language: String,
    /// What the member reports about itself. An error if it is silent, or is a kind of consumer that reports nothing.
    pub report: Result<MemberReport, AdminError>,
}

/// What a member reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberReport {
    /// Its subscriptions, including that of the retry topic, ordered by topic.
    pub subscriptions: Vec<GroupSubscription>,
    /// `CLUSTERING` or `BROADCASTING`, if it reports that.
    pub message_model: Option<String>,
    /// As [`GroupAtBroker::consume_type`], if it reports that.
    pub consume_type: Option<String>,
    /// Whether it processes each queue in order, if it reports that.
    pub is_ordered: Option<bool>,
    /// Whether it reports that no message of a queue overtakes another. `false` for an order by key, where other keys overtake.
    pub keeps_queue_order: bool,
    /// The queues that it owns.
    pub queues: Vec<MessageQueue>,
    /// The queues of its share whose lock it has not got yet. Only a [`GroupConsumer`](crate::GroupConsumer) reports them.
    pub awaited_queues: Vec<MessageQueue>,
    /// What limits it. For the members of other clients, this is derived from their averages of the last minute, which only show failures
    /// and Java's busy threads. `None` if it reports no figures.
    pub load: Option<ConsumerLoad>,
}

/// A topic with its filter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct GroupSubscription {
    /// The topic.
    pub topic: String,
    /// `TAG` or `SQL92`.
    pub expression_type: String,
    /// The filter, as the member has written it. `*` passes all messages.
    pub expression: String,
}
