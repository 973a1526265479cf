//! Finds the tracked messages themselves.
//!
//! A broker keeps a delayed message or the half message of a transaction in a system topic, and indexes it
//! there. It copies the message to its real topic later, and the first record stays. So a record in a system
//! topic shows the place of a message only if the same broker has no copy in the real topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    evidence::Place,
    search::{Records, Search, destination, due},
};
use crate::{
    admin::{AdminError, BrokerOutcome, outcome::BrokerCaller},
    message::{properties::UNIQ_KEY, received::ReceivedMessage},
    protocol::admin::query::KeyKind,
};

/// The tracked messages, each with the record that shows its place.
pub(super) struct Located {
    pub(super) messages: Vec<(ReceivedMessage, Place)>,
    /// False if a message was found by its offset id, but not in the index. Its retries then cannot be found.
    pub(super) is_indexed: bool,
    /// The brokers that have returned all their matches in the topic.
    searched: BTreeSet<Arc<str>>,
}

impl Located {
    /// Searches the topic itself. Replaces an offset id in `search` with the id that all copies share.
    pub(super) async fn in_topic(search: &mut Search<'_>) -> Result<Self, AdminError> {
        let mut located = Self::look_up(search).await?;
        if search.key_kind == KeyKind::Unique
            && let [(viewed, _)] = &located.messages[..]
            && viewed.offset_message_id().to_string().eq_ignore_ascii_case(&search.key)
        {
            // An offset id can also name a retry, a delayed record, or a message of another topic.
            let (viewed, _) = located.messages.remove(0);
            if let Some(id) = viewed.property(UNIQ_KEY) {
                search.key = id.to_owned();
                located = Self::look_up(search).await?;
            }
            if located.messages.is_empty() && viewed.queue().topic() == search.topic {
                located.is_indexed = false;
                located.messages.push((viewed, Place::Topic));
            }
        }
        let largest = located.messages.iter().map(|(message, _)| message.body().len()).max().unwrap_or(0);
        let most = usize::from(search.key_kind.max_records());
        search.are_small = (largest + MAX_HEADER_BYTES) * most < search.admin.client.config.max_frame_bytes;
        Ok(located)
    }

    async fn look_up(search: &mut Search<'_>) -> Result<Self, AdminError> {
        let outcomes = match search.key_kind {
            KeyKind::Unique => search.admin.messages_by_id(search.topic, &search.key).await?,
            KeyKind::Unspecified => search.admin.find_key(search.topic, &search.key, true).await?,
        };
        let mut located = Self { messages: Vec::new(), is_indexed: true, searched: BTreeSet::new() };
        for (broker, found) in search.successes(outcomes) {
            let Records { found, gap } = Records::new(found, &broker, search.topic);
            located.messages.extend(found.into_iter().map(|message| (message, Place::Topic)));
            match gap {
                Some(gap) => search.failures.insert(gap),
                None => located.searched.insert(broker),
            };
        }
        Ok(located)
    }

    /// Adds the messages that [`search_system_topics`] has found, unless they may have reached the topic.
    pub(super) fn add_hidden(&mut self, search: &mut Search<'_>, outcomes: Vec<BrokerOutcome<Records>>) {
        let topic = search.admin.qualify(search.topic);
        // An id that was found in the topic needs no further search, while a key can have more messages.
        let is_settled = !self.messages.is_empty() && search.key_kind == KeyKind::Unique;
        for (broker, Records { found, gap }) in search.successes(outcomes) {
            search.failures.extend(gap.filter(|_| !is_settled));
            if !self.searched.contains(&broker) {
                continue;
            }
            let mut by_id = BTreeMap::<_, Vec<_>>::new();
            for record in found.iter().filter(|record| destination(record) == Some(&topic)) {
                by_id.entry(record.message_id()).or_default().push(record);
            }
            for (message, _) in self.messages.iter().filter(|(it, _)| *it.queue().broker() == *broker) {
                by_id.remove(message.message_id());
            }
            self.messages.extend(by_id.into_values().filter_map(|records| place(&records)));
        }
    }
}

/// Searches the topics of delayed messages and of transactions at each broker.
pub(super) async fn search_system_topics(search: &Search<'_>) -> Vec<BrokerOutcome<Records>> {
    let read = |broker: BrokerCaller| async move {
        let (mut records, half, discarded) = tokio::try_join!(
            search.delayed(&broker),
            search.records(&broker, HALF_TOPIC),
            search.records(&broker, DISCARDED_TOPIC),
        )?;
        records.append(half);
        records.append(discarded);
        Ok(records)
    };
    search.at_brokers(read).await
}

/// The place of a message that has these `records` in the system topics of one broker, and the record that
/// shows it. Each check of a transaction and each roll of a timer adds a record.
fn place(records: &[&ReceivedMessage]) -> Option<(ReceivedMessage, Place)> {
    let (recalls, records): (Vec<&ReceivedMessage>, Vec<_>) =
        records.iter().partition(|record| record.property(RECALL).is_some());
    let latest = records.into_iter().max_by_key(|record| record.log_offset())?;
    let place = match latest.queue().topic() {
        HALF_TOPIC => Place::Uncommitted,
        DISCARDED_TOPIC => Place::Discarded,
        _ if !recalls.is_empty() => Place::Recalled,
        _ => Place::Delayed(due(latest)?),
    };
    Some((latest.clone(), place))
}

const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// The topic to which a broker moves a half message after its last check.
const DISCARDED_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
/// Marks the record with which a broker cancels a timer. That record has the id of the delayed message.
const RECALL: &str = "TIMER_DEL_UNIQKEY";
/// An upper bound for a record without its body: properties are limited to 32 KiB.
const MAX_HEADER_BYTES: usize = 33 << 10;
