//! Creating a topic, and reading and changing its settings.
//!
//! A request replaces all of a topic's settings, so each change reads them first and sends the unchanged ones
//! back.

use std::{collections::BTreeMap, num::NonZeroU16, ops::Range, sync::Arc};

use rocketmq_transport::{Excerpt, RequestDeadline};

use super::{
    brokers::BrokerSelection,
    error::AdminError,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome},
    topic_options::{TopicChange, TopicMessageType, TopicOptions, TopicPermission, TopicSettings},
};
use crate::{
    cluster::requests::topic_offsets::MAX_SINGLE_READS,
    message::validate,
    protocol::{
        admin::{
            create_topic::CreateTopic,
            topic_config::{GetAllTopicConfigs, GetTopicConfig, TopicConfigBody},
        },
        consume::pull::TOOLS_GROUP,
        route::{DEFAULT_TOPIC, DEFAULT_TOPIC_QUEUES},
    },
};

/// The result of [`Admin::update_topic`] on one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicUpdate {
    /// The earlier settings. `None` if the topic was created.
    pub before: Option<TopicSettings>,
    /// The new settings.
    pub after: TopicSettings,
    /// The number of stored messages that a new permission has made unreadable. The broker keeps them, so
    /// restoring the permission brings them back. `None` if they could not be counted.
    pub unreadable: Option<u64>,
}

impl Admin {
    /// Creates `topic` at the masters of `brokers`. `options` is a number of queues, or [`TopicOptions`].
    /// Returns the names of the brokers that have the topic now. Clients find the topic once the brokers have
    /// registered it with the name servers, usually within a second.
    ///
    /// A broker that already has the topic keeps its settings, whatever `options` says, so a service may call
    /// this at each start. [`update_topic`](Self::update_topic) changes an existing topic.
    ///
    /// # Errors
    ///
    /// [`AdminError::Incomplete`] if some brokers have not confirmed the topic;
    /// [`PeerFailure::certainty`](crate::PeerFailure::certainty) says whether such a broker may have created
    /// it anyway. Other errors mean that no broker was contacted.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the brokers may create the topic.
    pub async fn create_topic(
        &self,
        topic: &str,
        options: impl Into<TopicOptions>,
        brokers: &BrokerSelection,
    ) -> Result<Vec<Arc<str>>, AdminError> {
        let change = TopicChange::from(options.into());
        validate::topic(topic).map_err(AdminError::InvalidTopic)?;
        let deadline = RequestDeadline::after(self.timeout);
        let name = &*self.qualify(topic);
        let create = |broker: BrokerCaller| async move {
            if !broker.has_topic(name).await? {
                broker.change_topic(name, None, change).await?;
            }
            Ok(())
        };
        let mut created = Vec::new();
        let mut failures = Vec::new();
        for outcome in self.fan_out(self.targets(brokers, deadline).await?, deadline, create).await {
            match outcome.result {
                Ok(()) => created.push(outcome.broker),
                Err(AdminError::Broker(failure)) => failures.push(*failure),
                Err(AdminError::NoMaster(_)) => {}
                Err(error) => return Err(error),
            }
        }
        if failures.is_empty() { Ok(created) } else { Err(AdminError::Incomplete { created, failures }) }
    }

    /// Returns the settings of `topic` at each of its masters.
    ///
    /// # Errors
    ///
    /// As for [`route`](Self::route).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn topic_settings(&self, topic: &str) -> Result<Vec<BrokerOutcome<TopicSettings>>, AdminError> {
        let deadline = RequestDeadline::after(self.timeout);
        let name = &*self.qualify(topic);
        let read = |broker: BrokerCaller| async move {
            let config = broker.topic_config(name).await?;
            config.as_ref().map(TopicSettings::of).ok_or_else(|| broker.lacks_topic(topic))
        };
        Ok(self.fan_out(self.targets_of_topic(topic, deadline).await?, deadline, read).await)
    }

    /// Applies the settings present in `change` to `topic`, and keeps the rest. Returns each broker's old and
    /// new settings.
    ///
    /// [`BrokerSelection::All`] selects the brokers on which the topic exists. A broker selected by name or
    /// cluster creates the topic if it is missing, with 4 queues for reading and writing unless `change` says
    /// otherwise.
    ///
    /// If a queue that a lower count would remove still stores messages, only the number of queues for
    /// sending is lowered at that broker, and consumers keep reading all queues. Repeat the call once those
    /// messages have expired.
    ///
    /// The update is not atomic: a concurrent change between its read and its write is lost. A name server
    /// can miss a change if the broker changes another topic at the same moment, so check
    /// [`route`](Self::route) afterwards.
    ///
    /// # Errors
    ///
    /// As for [`route`](Self::route). Also fails if a selected broker has no master. No broker is contacted
    /// in these cases.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the brokers may make the change.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::{Admin, AdminError, BrokerSelection, TopicChange, TopicPermission};
    ///
    /// # async fn doc(admin: Admin) -> Result<(), AdminError> {
    /// let mut change = TopicChange::default();
    /// change.permission = Some(TopicPermission::Read);
    /// for outcome in admin.update_topic("orders", change, &BrokerSelection::All).await? {
    ///     println!("{} had {:?}", outcome.broker, outcome.result?.before);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn update_topic(
        &self,
        topic: &str,
        change: TopicChange,
        brokers: &BrokerSelection,
    ) -> Result<Vec<BrokerOutcome<TopicUpdate>>, AdminError> {
        validate::topic(topic).map_err(AdminError::InvalidTopic)?;
        let deadline = RequestDeadline::after(self.timeout);
        let name = &*self.qualify(topic);
        let targets = match brokers {
            BrokerSelection::All => self.targets_of_topic(topic, deadline).await?,
            selected => self.targets(selected, deadline).await?,
        };
        let update = |broker: BrokerCaller| async move {
            match broker.topic_config(name).await? {
                None if *brokers == BrokerSelection::All => Err(broker.lacks_topic(topic)),
                before => broker.change_topic(name, before, change).await,
            }
        };
        Ok(self.fan_out(targets, deadline, update).await)
    }
}

/// The topic names passed to these methods include the namespace.
impl BrokerCaller {
    /// `None` if the broker does not have the topic.
    pub(crate) async fn topic_config(&self, topic: &str) -> Result<Option<TopicConfigBody>, AdminError> {
        match self.read("settings", &GetTopicConfig { topic }).await {
            Err(AdminError::Broker(failure)) if failure.error().is_unsupported() => {
                Ok(self.read("settings", &GetAllTopicConfigs).await?.topic_config_table.remove(topic))
            }
            config => config,
        }
    }

    pub(crate) fn lacks_topic(&self, topic: &str) -> AdminError {
        AdminError::TopicNotFound(format!("{topic} at broker {}", Excerpt::name(&self.name)))
    }

    pub(crate) async fn has_topic(&self, topic: &str) -> Result<bool, AdminError> {
        let error = match self.topic_config(topic).await {
            Ok(config) => return Ok(config.is_some()),
            Err(error) => error,
        };
        // A user may have permission to create a topic, but not to read its settings. Routes need none.
        if error.refuses_credentials() {
            return Err(error);
        }
        error.clone().unless_answered::<()>()?;
        let route = self.admin.route_if_any(topic, self.deadline()).await.map_err(|_| error)?;
        Ok(route.iter().any(|known| *known.name == *self.name))
    }

    /// Replaces all settings of a topic but its attributes. `attributes` lists changes to those, such as
    /// `+message.type=FIFO`.
    pub(crate) async fn write_topic(
        &self,
        config: &TopicConfigBody,
        attributes: Option<&str>,
    ) -> Result<(), AdminError> {
        let request = CreateTopic {
            topic: config.topic_name.as_str().into(),
            default_topic: DEFAULT_TOPIC.into(),
            read_queue_nums: config.read_queue_nums,
            write_queue_nums: config.write_queue_nums,
            perm: config.perm,
            sys_flag: config.topic_sys_flag,
            order: config.order,
            attributes: attributes.map(Into::into),
        };
        self.call(&request).await
    }

    async fn change_topic(
        &self,
        topic: &str,
        current: Option<TopicConfigBody>,
        TopicChange { queues, permission, message_type }: TopicChange,
    ) -> Result<TopicUpdate, AdminError> {
        let before = current.as_ref().map(TopicSettings::of);
        let mut config = current.unwrap_or_else(|| new_topic(topic, DEFAULT_TOPIC_QUEUES.cast_signed()));
        if let Some(queues) = queues.map(NonZeroU16::get) {
            let removed = queues.into()..before.map_or(0, |before| before.read_queues);
            if self.count_stored(topic, removed, config.is_compacted()).await? == 0 {
                config.read_queue_nums = queues.into();
            }
            config.write_queue_nums = queues.into();
        }
        if let Some(permission) = permission {
            config.perm = config.perm & !TopicPermission::ReadWrite.bits() | permission.bits();
        }
        let mut after = TopicSettings::of(&config);
        after.message_type = message_type.or(after.message_type);
        // Count before the change, because the count may have to read the queues. Removed ones are empty.
        let closed =
            after.readable_queues()..before.map_or(0, TopicSettings::readable_queues).min(after.read_queues);
        let unreadable = self.count_stored(topic, closed, config.is_compacted()).await.ok();
        self.write_topic(&config, message_type.map(TopicMessageType::attribute)).await?;
        if unreadable != Some(0) {
            tracing::warn!(
                event = "queues_closed_for_reading", broker = %Excerpt::name(&self.name), topic,
                messages = unreadable,
                "queues were closed for reading"
            );
        }
        Ok(TopicUpdate { before, after, unreadable })
    }

    /// The number of messages that the `queues` of a topic store. For a compacted topic it is an upper bound.
    async fn count_stored(
        &self,
        topic: &str,
        queues: Range<u32>,
        is_compacted: bool,
    ) -> Result<u64, AdminError> {
        let listed =
            if queues.len() > MAX_SINGLE_READS { self.exact_ranges(topic).await } else { BTreeMap::new() };
        let listed = BTreeMap::from_iter(listed.into_iter().map(|(id, range)| {
            let first = if is_compacted { 0 } else { range.start.min(range.end) };
            (id.cast_unsigned(), range.end.abs_diff(first))
        }));
        let count = |id: u32| async move {
            let end = self.end(topic, id.cast_signed()).await?;
            if is_compacted || end == 0 {
                return Ok(end.unsigned_abs());
            }
            let first = self.queue(topic, id.cast_signed()).first_stored(TOOLS_GROUP).await;
            let first = first.map_err(|error| self.failure(error))?.unwrap_or(0);
            Ok(end.abs_diff(first.clamp(0, end)))
        };
        Ok(self
            .listed_or_read(queues.collect(), &listed, count)
            .await?
            .into_iter()
            .fold(0, u64::saturating_add))
    }

    /// By queue id, those listed ranges of `topic` that are exact. Empty if a request fails.
    async fn exact_ranges(&self, topic: &str) -> BTreeMap<i32, Range<i64>> {
        let queue = self.queue(topic, 0).optional();
        let name = self.admin.strip(topic);
        let route = self.admin.route_if_any(&name, queue.options.deadline);
        let (Ok(route), Ok(version), Ok(mut ranges)) =
            tokio::join!(route, self.version(), queue.listed_ranges())
        else {
            return BTreeMap::new();
        };
        let is_static = route.iter().any(|it| it.static_queues.is_some());
        ranges.retain(|_, range| !is_static && (range.end == 0 || !version.lists_expired_messages()));
        ranges
    }
}

/// The settings of a topic that can be read and written.
pub(crate) fn new_topic(topic: &str, queues: i32) -> TopicConfigBody {
    TopicConfigBody {
        topic_name: topic.to_owned(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm: TopicPermission::ReadWrite.bits(),
        ..TopicConfigBody::default()
    }
}
