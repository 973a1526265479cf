//! Tracks a client's group consumers, each of which registers under its own client id.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use rocketmq_transport::{Command, PeerRequestHandler};

use super::subscriptions::{Subscription, Subscriptions};
use crate::{
    error::build::BuildError,
    message::namespace::Namespace,
    runtime::sync::{Mutex, MutexGuard},
};

/// A member, which responds to the requests of brokers about its group.
pub(crate) trait GroupMember: PeerRequestHandler {
    /// Whether it will send nothing more, so that another consumer can take its place.
    fn has_ended(&self) -> bool;
}

/// The members by group. A broker knows one member per group and connection, so the client has no other
/// consumer of their groups. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupMembers(Arc<Mutex<MemberTable>>);

type MemberTable = BTreeMap<Arc<str>, Weak<dyn GroupMember>>;

impl GroupMembers {
    pub(crate) fn add<M: GroupMember + 'static>(
        &self,
        group: &Arc<str>,
        member: &Arc<M>,
        others: &Subscriptions,
    ) -> Result<(), BuildError> {
        let mut members = self.active();
        if members.contains_key(group) || others.groups().contains(group) {
            return Err(BuildError::GroupMemberExists);
        }
        members.insert(Arc::clone(group), Arc::<M>::downgrade(member));
        Ok(())
    }

    /// Adds the subscription of another kind of consumer to `others`.
    pub(in crate::core) fn add_other(
        &self,
        subscription: Subscription,
        others: &Subscriptions,
    ) -> Result<Arc<Subscription>, BuildError> {
        let members = self.active();
        if members.contains_key(&subscription.group) {
            Err(BuildError::GroupMemberExists)
        } else {
            others.add(subscription)
        }
    }

    /// The member of the group that `request` names.
    pub(in crate::core) fn addressee(
        &self,
        request: &Command,
        namespace: &Namespace,
    ) -> Option<Arc<dyn GroupMember>> {
        let named: String = request.require("consumerGroup").or_else(|_| request.require("group")).ok()?;
        self.active().iter().find(|(group, _)| namespace.qualify(group) == named)?.1.upgrade()
    }

    fn active(&self) -> MutexGuard<'_, MemberTable> {
        // Every update is a single map operation, so a panic cannot leave the map inconsistent.
        let mut members = self.0.lock();
        members.retain(|_, member| member.upgrade().is_some_and(|member| !member.has_ended()));
        members
    }
}
