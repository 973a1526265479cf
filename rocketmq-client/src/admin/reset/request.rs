//! Moving the offsets of a consumer group, with or without running members.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use rocketmq_transport::{Certainty, Code, Excerpt, RequestDeadline};

use crate::{
    address::identity::is_ours,
    admin::{
        brokers::BrokerSelection,
        delete_topic::QueueRange,
        error::AdminError,
        handle::Admin,
        outcome::{BrokerCaller, BrokerOutcome, Target},
    },
    cluster::requests::optional::{is_unanswered, is_unserved},
    compatibility::Feature,
    message::queue::MessageQueue,
    protocol::{
        admin::{
            consumer_connections::GetConsumerConnections, group_config::GetAllGroups,
            queue_history::GetQueueHistory,
        },
        consume::pull::PullRequest,
        offsets::{
            commit_offset::CommitOffset,
            reset_offset::{RequestReset, ResetResponse},
        },
    },
};

/// Where a consumer group continues after a reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResetPoint {
    /// At the first message that is still stored.
    ///
    /// In a compacted topic, that includes the messages that have left the broker's main log. If there may be
    /// any, stop the group's members first, because the broker cannot tell them of such an offset. The reset
    /// fails with [`AdminError::InvalidReset`] if the broker lists any member. It does not list those behind
    /// a proxy, whose commits undo the reset. A [`PopConsumer`](crate::PopConsumer) cannot continue there,
    /// and fails with [`ReceiveError::Compacted`](crate::ReceiveError::Compacted).
    Earliest,
    /// After the last message.
    Latest,
    /// At the first message that was stored at this time or later.
    ///
    /// At brokers before 5.1.1, running members that use other client libraries may begin with the last
    /// message or batch before the time.
    Time(SystemTime),
    /// At an offset of one queue, such as the one after a message that cannot be processed. The other queues
    /// keep their offsets.
    ///
    /// Exactly one of the topic's brokers must be selected. A broker before 5.2 can only notify running
    /// members about all of its queues at once, so the other queues rewind to their committed offsets, and
    /// may redeliver messages. If a member commits at that moment, the reset fails with
    /// [`AdminError::ResetUndone`].
    Offset {
        /// The id of the queue at that broker.
        queue_id: u32,
        /// The next offset that the group reads. It must lie between the first stored message and the end of
        /// the queue.
        offset: i64,
    },
}

/// A consumer group's offset in one queue, before and after a reset.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueReset {
    /// The queue.
    pub queue: MessageQueue,
    /// The committed offset before the reset, as [`GroupQueue::committed`](crate::GroupQueue::committed).
    pub from: Option<i64>,
    /// The next offset that the group reads.
    pub to: i64,
}

impl Admin {
    /// Returns what [`reset_offsets`](Self::reset_offsets) would do now. It changes nothing.
    ///
    /// # Errors
    ///
    /// As for [`reset_offsets`](Self::reset_offsets).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn plan_reset(
        &self,
        group: &str,
        topic: &str,
        to: ResetPoint,
        brokers: &BrokerSelection,
    ) -> Result<Vec<BrokerOutcome<Vec<QueueReset>>>, AdminError> {
        let reset = &Reset::new(self, group, topic, to)?;
        let deadline = RequestDeadline::after(self.timeout);
        let targets = self.reset_targets(topic, to, brokers, deadline).await?;
        let plan = |broker: BrokerCaller| async move {
            let Plan { mut queues, to_search, .. } = reset.plan(&broker).await?;
            reset.search(&broker, &mut queues, &to_search).await?;
            Ok(queues)
        };
        Ok(self.fan_out(targets, deadline, plan).await)
    }

    /// Moves the offsets of `group` in the queues of `topic` at `brokers`, backward or forward. Running
    /// members apply the reset later; [`reset_and_check`](Self::reset_and_check) also waits for that.
    ///
    /// A broker before 5.2 only forwards the reset to the members, so this call also commits the offsets
    /// there, for queues that have no owner at the moment. Stop consumers that are not registered there,
    /// because their commits overwrite the reset.
    ///
    /// A broker changes nothing and reports [`AdminError::InvalidReset`] in its outcome in these cases, which
    /// [`plan_reset`](Self::plan_reset) shows beforehand:
    ///
    /// - Several members broadcast, and the broker has version 5.2 or later. Only one of them would learn of
    ///   the reset.
    /// - A static topic's queue has moved, or has another id than the physical queue that stores it. Use
    ///   [`Offsets::commit`](crate::Offsets::commit).
    /// - The group has members, and [`ResetPoint::Earliest`] is before the main log of a compacted topic.
    ///
    /// # Errors
    ///
    /// Fails if a name is invalid, the topic does not exist on the selected brokers, several brokers are
    /// selected for a single-queue reset, or for the same reasons as [`route`](Self::route). No broker is
    /// contacted in these cases. A broker that does not know the group reports [`AdminError::GroupNotFound`]
    /// in its outcome.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the queues may be reset.
    pub async fn reset_offsets(
        &self,
        group: &str,
        topic: &str,
        to: ResetPoint,
        brokers: &BrokerSelection,
    ) -> Result<Vec<BrokerOutcome<Vec<QueueReset>>>, AdminError> {
        let reset = &Reset::new(self, group, topic, to)?;
        let deadline = RequestDeadline::after(self.timeout);
        let targets = self.reset_targets(topic, to, brokers, deadline).await?;
        Ok(self.fan_out(targets, deadline, |broker| async move { reset.run(&broker).await }).await)
    }

    pub(super) async fn reset_targets(
        &self,
        topic: &str,
        to: ResetPoint,
        brokers: &BrokerSelection,
        deadline: RequestDeadline,
    ) -> Result<Vec<Target>, AdminError> {
        let (of_topic, selected) =
            tokio::join!(self.targets_of_topic(topic, deadline), self.targets(brokers, deadline));
        let mut targets = of_topic?;
        let selected = selected?;
        targets.retain(|target| {
            *brokers == BrokerSelection::All || selected.iter().any(|it| it.name == target.name)
        });
        if targets.is_empty() {
            return Err(AdminError::TopicNotFound(format!("{topic} at the selected brokers")));
        }
        if matches!(to, ResetPoint::Offset { .. }) && targets.len() > 1 {
            let names = Vec::from_iter(targets.iter().map(|target| Excerpt::name(&target.name).to_string()));
            return Err(AdminError::InvalidReset(format!(
                "select the broker of the queue, one of {}",
                names.join(", ")
            )));
        }
        Ok(targets)
    }
}

/// The arguments of a reset. The names include the namespace.
pub(crate) struct Reset {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) to: ResetPoint,
}

/// What a reset will do at one broker.
struct Plan {
    queues: Vec<QueueReset>,
    /// For a reset by time, the ids of the queues that may have a message from that time on. The target of
    /// each is its first offset until [`Reset::search`] has run.
    to_search: BTreeSet<u32>,
    /// The queues of a compacted topic whose new offset is before the start of the broker's main log. The
    /// broker refuses to reset them, but accepts a commit.
    before_log: BTreeSet<MessageQueue>,
}

impl Reset {
    pub(crate) fn new(admin: &Admin, group: &str, topic: &str, to: ResetPoint) -> Result<Self, AdminError> {
        Ok(Self { group: admin.qualify_group(group)?, topic: admin.qualify(topic).into(), to })
    }

    pub(super) async fn run(&self, broker: &BrokerCaller) -> Result<Vec<QueueReset>, AdminError> {
        let group = &*self.group;
        let topic = &*self.topic;
        let Plan { mut queues, to_search, before_log } = self.plan(broker).await?;
        if !before_log.is_empty() {
            let (early, others): (Vec<_>, Vec<_>) =
                queues.iter().cloned().partition(|it| before_log.contains(&it.queue));
            self.move_each(broker, &others).await.map_err(after_a_change)?;
            self.overwrite(broker, &early).await.map_err(after_a_change)?;
            return Ok(queues);
        }
        if matches!(self.to, ResetPoint::Offset { .. }) {
            self.move_one(broker, &queues).await.map_err(after_a_change)?;
            return Ok(queues);
        }
        let version = broker.version().await?;
        // Such a broker normally responds with the results of its own search.
        let is_left_to_broker = version.stores_resets() && !version.may_search_wrongly();
        if !is_left_to_broker {
            self.search(broker, &mut queues, &to_search).await?;
        }
        if matches!(self.to, ResetPoint::Time(_)) && version.may_search_wrongly() {
            // The broker would apply the result of its own search, whereas the plan's offsets are corrected.
            self.move_each(broker, &queues).await.map_err(after_a_change)?;
            return Ok(queues);
        }
        let members = broker.call(&GetConsumerConnections { group }).await?;
        // Version 4 accepts a reset if there is any member, even one that does not read the topic and so
        // ignores it.
        let is_ignored =
            !members.connection_set.is_empty() && !members.subscription_table.contains_key(topic);
        // An old broker picks the message nearest to the time. This crate's members correct that themselves.
        // For other members, search 1 ms earlier so that they do not skip a message.
        let is_nearest = matches!(self.to, ResetPoint::Time(_)) && version.lacks(Feature::EXACT_SEARCH);
        let ids = members.member_ids();
        let is_corrected = is_nearest && (is_ignored || !ids.is_empty() && ids.iter().all(|id| is_ours(id)));
        let timestamp = self.timestamp() - i64::from(is_nearest && !is_corrected && self.timestamp() > 0);
        let request = RequestReset { group, topic, timestamp, only: None };
        let mut response = broker.call(&request).await?;
        if is_left_to_broker && !covers(&response, &queues) {
            self.search(broker, &mut queues, &to_search).await.map_err(after_a_change)?;
        }
        if response == ResetResponse::NoOffset {
            self.commit(broker, &queues).await?;
            response = broker.call(&request).await.map_err(after_a_change)?;
        }
        let accepted = match response {
            ResetResponse::Accepted(offsets) => offsets,
            ResetResponse::NoMembers | ResetResponse::NoOffset => Vec::new(),
        };
        let mut unstored = Vec::new();
        let mut passed_on = Vec::new();
        for reset in &mut queues {
            let accepted = accepted.iter().find(|it| it.queue.queue_id == reset.queue.id().cast_signed());
            if let Some(accepted) = accepted
                && !is_corrected
            {
                // The queue may have grown since the plan.
                reset.to = accepted.offset;
            }
            if is_ignored || accepted.is_none() {
                unstored.push(reset.clone());
            } else if !ids.is_empty() {
                passed_on.push(reset.clone());
            }
        }
        unstored.extend(self.unmoved(broker, passed_on).await.map_err(after_a_change)?);
        self.commit(broker, &unstored).await?;
        Ok(queues)
    }

    /// Resets the single queue in `queues`. If a concurrent commit undoes the reset, retries once, unless
    /// that would make members of other client libraries replay messages.
    async fn move_one(&self, broker: &BrokerCaller, queues: &[QueueReset]) -> Result<(), AdminError> {
        let moved = self.move_each(broker, queues).await;
        if matches!(moved, Err(AdminError::ResetUndone(_)))
            && self.member_ids(broker).await?.iter().all(|id| is_ours(id))
        {
            return self.move_each(broker, queues).await;
        }
        moved
    }

    pub(super) async fn member_ids(&self, broker: &BrokerCaller) -> Result<Vec<String>, AdminError> {
        Ok(broker.call(&GetConsumerConnections { group: &self.group }).await?.member_ids())
    }

    /// Resets each of `queues` to its planned offset. No queue skips a message that was stored since the
    /// plan.
    pub(super) async fn move_each(
        &self,
        broker: &BrokerCaller,
        queues: &[QueueReset],
    ) -> Result<(), AdminError> {
        // A broker that only forwards resets sends its committed offsets to the members, so commit the
        // targets first.
        self.commit(broker, queues).await?;
        for QueueReset { queue, to, .. } in queues {
            let only = Some((queue.id().cast_signed(), *to));
            let request =
                RequestReset { group: &self.group, topic: &self.topic, timestamp: self.timestamp(), only };
            let told = match broker.call(&request).await? {
                ResetResponse::Accepted(offsets) => offsets,
                // The broker notifies no member while any other queue lacks a committed offset.
                ResetResponse::NoOffset if !self.member_ids(broker).await?.is_empty() => {
                    return Err(AdminError::ResetUndone(queue.clone()));
                }
                ResetResponse::NoOffset | ResetResponse::NoMembers => break,
            };
            let is_undone = |reset: &&QueueReset| {
                told.iter()
                    .any(|it| it.queue.queue_id == reset.queue.id().cast_signed() && it.offset != reset.to)
            };
            if let Some(undone) = queues.iter().find(is_undone) {
                return Err(AdminError::ResetUndone(undone.queue.clone()));
            }
            if told.len() != 1 {
                // The broker applied the request to all queues.
                break;
            }
            broker.renew();
        }
        Ok(())
    }

    /// The `queues` whose committed offset does not reflect the reset. A broker that leaves a reset to the
    /// members stores nothing, so a queue without a live owner would lose it. The others are not committed,
    /// because that could rewind a member that has followed.
    async fn unmoved(
        &self,
        broker: &BrokerCaller,
        queues: Vec<QueueReset>,
    ) -> Result<Vec<QueueReset>, AdminError> {
        let committed = self.committed(broker, queues.iter().map(|it| it.queue.id()).collect()).await?;
        let is_unmoved = |QueueReset { from, to, .. }: &QueueReset, committed: Option<i64>| {
            if *from > Some(*to) { committed >= *from } else { committed < Some(*to) }
        };
        Ok(queues
            .into_iter()
            .zip(committed)
            .filter(|(reset, now)| is_unmoved(reset, *now))
            .map(|(reset, _)| reset)
            .collect())
    }

    async fn plan(&self, broker: &BrokerCaller) -> Result<Plan, AdminError> {
        let (groups, (mut ranges, last_times)) = tokio::try_join!(
            broker.call(&GetAllGroups),
            broker.ranges_and_times(&self.topic, broker.queues)
        )?;
        if !groups.contains_key(&self.group) {
            let group = broker.admin.strip(&self.group);
            let broker = Excerpt::name(&broker.name);
            return Err(AdminError::GroupNotFound(format!("{group} at broker {broker}")));
        }
        if let ResetPoint::Offset { queue_id, .. } = self.to {
            ranges.retain(|range| range.queue.id() == queue_id);
            if ranges.is_empty() {
                let name = Excerpt::name(&broker.name);
                return Err(AdminError::InvalidReset(format!(
                    "the topic has no queue {queue_id} at broker {name}"
                )));
            }
        }
        self.require_physical(broker, &ranges).await?;
        self.require_one_listener(broker).await?;
        let before_log = self.include_compacted(broker, &mut ranges).await?;
        let mut to_search = BTreeSet::new();
        if matches!(self.to, ResetPoint::Time(_)) {
            for QueueRange { queue, offsets } in &mut ranges {
                if last_times.get(&queue.id()).is_some_and(|last| *last < self.timestamp()) {
                    offsets.start = offsets.end;
                } else if offsets.end > 0 {
                    to_search.insert(queue.id());
                }
            }
        }
        let committed = self.committed(broker, ranges.iter().map(|it| it.queue.id()).collect()).await?;
        let queues = ranges.into_iter().zip(committed).map(|(range, from)| self.plan_queue(range, from));
        Ok(Plan { queues: queues.collect::<Result<_, _>>()?, to_search, before_log })
    }

    /// The committed offset of each of the queues with these `ids`.
    async fn committed(&self, broker: &BrokerCaller, ids: Vec<u32>) -> Result<Vec<Option<i64>>, AdminError> {
        broker
            .commits(&self.group, ids.into_iter().map(|id| (&*self.topic, id.cast_signed())).collect())
            .await
    }

    /// Advances the targets of those `queues` whose ids are in `to_search` to the time of the reset.
    async fn search(
        &self,
        broker: &BrokerCaller,
        queues: &mut [QueueReset],
        to_search: &BTreeSet<u32>,
    ) -> Result<(), AdminError> {
        let queues = Vec::from_iter(queues.iter_mut().filter(|it| to_search.contains(&it.queue.id())));
        let search = |it: &&mut QueueReset| {
            broker.first_from(&self.topic, it.queue.id().cast_signed(), self.timestamp())
        };
        let found = broker.try_all(queues.iter().map(search).collect()).await?;
        queues.into_iter().zip(found).for_each(|(reset, found)| reset.to = reset.to.max(found));
        Ok(())
    }

    /// Brokers list and reset a static topic's physical queues, but commit in the topic's own.
    async fn require_physical(&self, broker: &BrokerCaller, ranges: &[QueueRange]) -> Result<(), AdminError> {
        if !broker.is_static || ranges.is_empty() {
            return Ok(());
        }
        let history = broker.read("settings", &GetQueueHistory { topic: &self.topic }).await?;
        if ranges.iter().all(|range| history.is_physical(range.queue.id())) {
            return Ok(());
        }
        Err(AdminError::InvalidReset(format!(
            "the queues of this static topic have moved, or have other ids than those that store them at broker \
             {}; set the group's offsets with Offsets::commit",
            Excerpt::name(&broker.name)
        )))
    }

    /// A broker that stores a reset announces it to one pull of each queue, but each broadcasting member has
    /// offsets of its own.
    async fn require_one_listener(&self, broker: &BrokerCaller) -> Result<(), AdminError> {
        if !broker.version().await?.stores_resets() {
            return Ok(());
        }
        let members = broker.call(&GetConsumerConnections { group: &self.group }).await;
        let Some(members) = members.map(Some).or_else(AdminError::unless_answered)? else { return Ok(()) };
        let count = members.member_ids().len();
        if count > 1
            && members.message_model == "BROADCASTING"
            && members.subscription_table.contains_key(&self.topic)
        {
            return Err(AdminError::InvalidReset(format!(
                "broker {} would tell only one of the {count} broadcasting members; stop them, and change the \
                 offsets that each stores",
                Excerpt::name(&broker.name)
            )));
        }
        Ok(())
    }

    /// Extends `ranges` to offset 0 if the reset is to include a compacted topic's oldest messages. Returns
    /// the queues whose ranges have changed.
    async fn include_compacted(
        &self,
        broker: &BrokerCaller,
        ranges: &mut [QueueRange],
    ) -> Result<BTreeSet<MessageQueue>, AdminError> {
        let expired = ranges.iter().filter(|range| range.offsets.start > 0);
        let expired = BTreeSet::from_iter(expired.map(|range| range.queue.clone()));
        if self.to != ResetPoint::Earliest || expired.is_empty() {
            return Ok(BTreeSet::new());
        }
        match broker.queue(&self.topic, 0).is_compacted().await {
            Ok(true) => {}
            // Apache's brokers tell the settings to every user who may list the offsets, unless they are too
            // old for compaction.
            Err(error) if !is_unserved(&error) || is_unanswered(&error) => {
                return Err(broker.failure(error));
            }
            _ => return Ok(BTreeSet::new()),
        }
        let members = broker.call(&GetConsumerConnections { group: &self.group }).await?;
        if !members.connection_set.is_empty() && members.subscription_table.contains_key(&self.topic) {
            let name = Excerpt::name(&broker.name);
            return Err(AdminError::InvalidReset(format!(
                "stop the group's members first: broker {name} cannot move them to the oldest messages of a \
                 compacted topic"
            )));
        }
        ranges.iter_mut().for_each(|range| range.offsets.start = 0);
        Ok(expired)
    }

    fn plan_queue(
        &self,
        QueueRange { queue, offsets }: QueueRange,
        from: Option<i64>,
    ) -> Result<QueueReset, AdminError> {
        let to = match self.to {
            ResetPoint::Earliest | ResetPoint::Time(_) => offsets.start,
            ResetPoint::Latest => offsets.end,
            ResetPoint::Offset { offset, .. } if (offsets.start..=offsets.end).contains(&offset) => offset,
            ResetPoint::Offset { offset, .. } => {
                let first = offsets.start;
                let end = offsets.end;
                return Err(AdminError::InvalidReset(format!(
                    "{queue} has the offsets {first} to {end}, and not {offset}"
                )));
            }
        };
        Ok(QueueReset { queue, from, to })
    }

    /// Commits one queue at a time until the broker has stored an offset, because it can lose one of the
    /// first two commits of a group if they overlap.
    async fn commit(&self, broker: &BrokerCaller, queues: &[QueueReset]) -> Result<(), AdminError> {
        let mut commits =
            queues.iter().map(|reset| self.offer(broker, reset)).collect::<Vec<_>>().into_iter();
        for commit in &mut commits {
            let is_stored = commit.await?;
            broker.renew();
            if is_stored {
                break;
            }
        }
        broker.try_all(commits.collect()).await.map(drop)
    }

    /// Commits an offset. Returns false if the broker ignores that, because it has stored the reset itself.
    async fn offer(&self, broker: &BrokerCaller, reset: &QueueReset) -> Result<bool, AdminError> {
        match self.commit_one(broker, reset).await {
            Ok(()) => Ok(true),
            Err(error) if error.has_status(Code::SUCCESS) => Ok(false),
            Err(error) => Err(after_a_change(error)),
        }
    }

    /// Commits the offsets of a stopped group, even if an earlier reset is still pending. The first commit
    /// goes alone, as in [`commit`](Self::commit).
    pub(crate) async fn overwrite(
        &self,
        broker: &BrokerCaller,
        queues: &[QueueReset],
    ) -> Result<(), AdminError> {
        let Some((first, others)) = queues.split_first() else { return Ok(()) };
        self.overwrite_one(broker, first).await?;
        broker.renew();
        let commits = others.iter().map(|reset| self.overwrite_one(broker, reset)).collect();
        broker.try_all(commits).await.map(drop).map_err(after_a_change)
    }

    async fn overwrite_one(&self, broker: &BrokerCaller, reset: &QueueReset) -> Result<(), AdminError> {
        match self.commit_one(broker, reset).await {
            Err(error) if error.has_status(Code::SUCCESS) => {
                // The broker ignores commits until a pull of the group has learned of that reset.
                let (group, topic) = ((&self.group).into(), (&self.topic).into());
                let queue_id = reset.queue.id().cast_signed();
                drop(broker.call(&PullRequest::new(group, topic, &broker.name, queue_id, reset.to)).await?);
                self.commit_one(broker, reset).await
            }
            committed => committed,
        }
    }

    async fn commit_one(
        &self,
        broker: &BrokerCaller,
        QueueReset { queue, to, .. }: &QueueReset,
    ) -> Result<(), AdminError> {
        let group = (&self.group).into();
        let topic = (&self.topic).into();
        let queue_id = queue.id().cast_signed();
        let commit = CommitOffset { group, topic, queue_id, offset: *to, broker: queue.broker().into() };
        broker.offset(&commit).await.map(drop)
    }

    fn timestamp(&self) -> i64 {
        match self.to {
            ResetPoint::Earliest => 0,
            // An old broker ignores the request's queue. With this timestamp it sends every queue's committed
            // offset, since none is later.
            ResetPoint::Latest | ResetPoint::Offset { .. } => RequestReset::LATEST,
            ResetPoint::Time(time) => {
                time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().try_into().unwrap_or(i64::MAX)
            }
        }
    }
}

/// Whether `response` has an offset for each of `queues`.
fn covers(response: &ResetResponse, queues: &[QueueReset]) -> bool {
    let ResetResponse::Accepted(offsets) = response else { return false };
    let ids = BTreeSet::from_iter(offsets.iter().map(|it| it.queue.queue_id));
    queues.iter().all(|reset| ids.contains(&reset.queue.id().cast_signed()))
}

/// Records that earlier requests may have reset some queues.
pub(crate) fn after_a_change(mut error: AdminError) -> AdminError {
    if let AdminError::Broker(failure) = &mut error {
        failure.earlier = Certainty::Unknown;
    }
    error
}
