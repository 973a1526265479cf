//! The retry topics of a group, and whose retries they hold.
//!
//! Their names are ambiguous: `%RETRY%a_b_c` serves the POP group `a` on `b_c`, the POP group `a_b` on `c`,
//! and the members of `a_b_c`. The groups that have an offset in a queue show who uses it. If there are
//! several, the properties of a retry may show whose it is.

use std::{iter, ops::Range, sync::Arc};

use super::stranded::StrandedRetries;
use crate::{
    cluster::requests::{queue_offsets::QueueOffsets, queue_page::PageReader},
    error::operation::OperationError,
    message::{
        namespace::Namespace,
        queue::{MessageQueue, RETRY_PREFIX},
        received::ReceivedMessage,
        retry::{is_foreign_to_members, is_foreign_to_pop, looks_sent_back},
    },
    protocol::{
        code,
        consume::{pull::TOOLS_GROUP, receipt_handle::RetryFlag},
        offsets::committed_offset::Uncommitted,
    },
};

/// A topic in which retries of a group can wait.
#[derive(Clone, Debug)]
pub(crate) struct RetryTopic<'a> {
    /// Includes the namespace.
    pub(crate) name: Arc<str>,
    /// Includes the namespace.
    pub(crate) group: String,
    /// The topic whose POP retries it holds, without the namespace. `None` for the retry topic of members.
    pub(crate) pop_topic: Option<String>,
    namespace: &'a Namespace,
}

/// Whose retries a queue of a [`RetryTopic`] holds, judging by the groups that have an offset there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The group's. If others share the retry topic of its members, the properties tell their retries apart.
    Group,
    /// No group has read the queue yet.
    Unknown,
    /// Only other groups have read it.
    Other,
    /// The group's, and those of the members of another group. Their properties tell them apart.
    SharedWithMembers,
    /// The group's, and those of this POP group. Nothing tells them apart.
    SharedWithPop(String),
}

impl<'a> RetryTopic<'a> {
    /// The retry topic of the members of `group`.
    pub(crate) fn of_members(group: &str, namespace: &'a Namespace) -> Self {
        let group = namespace.qualify(group).into_owned();
        Self { name: format!("{RETRY_PREFIX}{group}").into(), group, pop_topic: None, namespace }
    }

    /// The two topics in which brokers may keep the POP retries of `group` for `topic`.
    pub(crate) fn of_pop(group: &str, topic: &str, namespace: &'a Namespace) -> [Self; 2] {
        [RetryFlag::RetryV1, RetryFlag::RetryV2].map(|kind| {
            let group = namespace.qualify(group).into_owned();
            let name = kind.topic_name(&group, &namespace.qualify(topic)).into();
            Self { name, group, pop_topic: Some(topic.to_owned()), namespace }
        })
    }

    /// The topic that holds the `retries` of `group`.
    pub(crate) fn holding(retries: &StrandedRetries, group: &str, namespace: &'a Namespace) -> Self {
        let name = namespace.qualify(retries.queue.topic()).into();
        Self { name, pop_topic: retries.pop_topic.clone(), ..Self::of_members(group, namespace) }
    }

    /// Whether no other group's retry topic can have this name.
    fn is_exclusive(&self) -> bool {
        !self.name.contains('_') || RetryFlag::of_topic(&self.name) == RetryFlag::RetryV2
    }

    /// Finds the owner of the queue `at`. `is_used` says whether the group has an offset there.
    pub(crate) async fn owner(&self, at: QueueOffsets<'_>, is_used: bool) -> Result<Owner, OperationError> {
        if self.pop_topic.is_none() || self.is_exclusive() {
            return Ok(Owner::Group);
        }
        let members = self.name.trim_start_matches(RETRY_PREFIX);
        let mut pop_groups = Vec::from_iter(members.match_indices('_').map(|(end, _)| &members[..end]));
        pop_groups.retain(|group| !group.is_empty() && *group != self.group);
        for other in pop_groups.into_iter().chain(iter::once(members)) {
            match at.committed(other, Uncommitted::NotFound).await {
                Ok(Some(_)) if !is_used => return Ok(Owner::Other),
                Ok(Some(_)) if other == members => return Ok(Owner::SharedWithMembers),
                Ok(Some(_)) => return Ok(Owner::SharedWithPop(other.to_owned())),
                // An account rarely may ask about other groups.
                Ok(None) | Err(OperationError::Answer { code: code::NO_PERMISSION, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(if is_used { Owner::Group } else { Owner::Unknown })
    }

    /// Whether `retry`, from a queue of `owner`, is certain to belong to another group.
    pub(crate) fn is_foreign(&self, retry: &ReceivedMessage, owner: &Owner) -> bool {
        let Some(topic) = &self.pop_topic else { return is_foreign_to_members(retry, &self.group) };
        !self.is_exclusive()
            && (is_foreign_to_pop(retry, &self.group, &self.namespace.qualify(topic), self.namespace)
                || (*owner == Owner::SharedWithMembers && looks_sent_back(retry)))
    }

    /// The messages among those `stored` in `queue` that come after the group's `committed` offset, whoever
    /// they belong to.
    pub(crate) fn unread(
        &self,
        queue: MessageQueue,
        stored: Range<i64>,
        committed: Option<i64>,
    ) -> Option<StrandedRetries> {
        let offsets = stored.start.max(committed.unwrap_or(0))..stored.end;
        (!offsets.is_empty()).then(|| StrandedRetries { queue, offsets, pop_topic: self.pop_topic.clone() })
    }

    /// Like [`unread`](Self::unread), but from the first message that may belong to the group. It never reads
    /// as the group, so it changes nothing.
    pub(crate) async fn waiting(
        &self,
        at: QueueOffsets<'_>,
        queue: MessageQueue,
        stored: Range<i64>,
        committed: Option<i64>,
    ) -> Result<Option<StrandedRetries>, OperationError> {
        let Some(mut retries) = self.unread(queue, stored, committed) else { return Ok(None) };
        let owner = self.owner(at, committed.is_some()).await?;
        let may_be_mixed = match owner {
            Owner::Other => return Ok(None),
            Owner::SharedWithMembers | Owner::SharedWithPop(_) => true,
            Owner::Group | Owner::Unknown => self.pop_topic.is_none() && !self.is_exclusive(),
        };
        if may_be_mixed {
            self.skip_foreign(at.optional(), &mut retries, &owner).await;
        }
        Ok((!retries.offsets.is_empty()).then_some(retries))
    }

    /// Removes other groups' retries from the start of `retries`. Those that it cannot read in time stay.
    async fn skip_foreign(&self, at: QueueOffsets<'_>, retries: &mut StrandedRetries, owner: &Owner) {
        let StrandedRetries { queue, offsets, .. } = retries;
        let QueueOffsets { transport, peer, options, .. } = at;
        let pages =
            PageReader { transport, namespace: self.namespace, broker: queue.shared_broker(), peer, options };
        for _ in 0..MAX_PAGES {
            let Ok(page) = pages.page_as(TOOLS_GROUP, queue, offsets.start).await else { return };
            for retry in &page.messages {
                match retry {
                    Ok(retry) if self.is_foreign(retry, owner) => offsets.start = retry.queue_offset() + 1,
                    _ => return,
                }
            }
            if page.messages.is_empty() || offsets.is_empty() {
                return;
            }
        }
    }
}

/// How many pages of other groups' retries are read to find the group's first one.
const MAX_PAGES: usize = 32;
