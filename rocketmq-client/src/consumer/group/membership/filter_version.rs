//! Chooses the version with which a member registers its filters at one server.
//!
//! A server keeps the filter with the highest version, even after its member has left. Our pulls carry their
//! own filter, but the stored one has two other uses:
//!
//! - Brokers apply it to the pulls of Java's members, which renew theirs only when their share changes.
//! - Our members learn from it what another member wants, also behind the proxy.
//!
//! So a member registers version 0, which replaces nothing, beside a member of another library or one that
//! wants more. Each heartbeat follows a member list, because a version cannot be taken back.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    address::identity::{digest_in, is_ours},
    consumer::{
        group::member::{Member, Presence},
        members::conflicts::TopicConflicts,
    },
    protocol::{
        admin::{consumer_connections::ConsumerConnections, read_settings::ReadSettings},
        heartbeat::ConsumerData,
    },
};

/// What a member has seen of its group at one server.
#[derive(Default)]
pub(super) struct FilterVersion {
    /// `None` if the server has never listed a member of another library.
    other_library: Option<Presence>,
    /// The stored filters, if they are those of a listed member. Otherwise empty.
    stored: Vec<ReadSettings>,
    /// The highest version of the stored filters.
    stored_version: i64,
}

impl FilterVersion {
    pub(super) fn listed(&mut self, members: &[String]) {
        if !members.iter().all(|id| is_ours(id)) {
            self.other_library = Some(Presence::Listed);
        } else if self.other_library == Some(Presence::Listed) {
            self.other_library = Some(Presence::MissingSince(Instant::now()));
        }
        self.forget_unless_listed(members);
    }

    /// Records what the server has stored for the `group`. Returns the filters if they are those of a listed
    /// member.
    pub(super) fn record(&mut self, group: &ConsumerConnections) -> Option<&[ReadSettings]> {
        let filters = || group.subscription_table.values();
        self.stored = filters().map(ReadSettings::registered).collect();
        self.stored_version = filters().map(|data| data.sub_version).max().unwrap_or(0);
        self.forget_unless_listed(&group.member_ids());
        (!self.stored.is_empty()).then_some(&self.stored)
    }

    fn forget_unless_listed(&mut self, members: &[String]) {
        let digest = Some(ReadSettings::digest(&self.stored));
        if members.iter().all(|id| digest_in(id) != digest) {
            self.stored.clear();
        }
    }

    /// The registration for the next heartbeat of `member`.
    pub(super) fn registration(&self, member: &Member) -> ConsumerData {
        let topics = || member.subscribed().map(|topic| &topic.conflicts);
        let pairs = || topics().flat_map(|it| self.stored.iter().map(|stored| (&it.read_settings, stored)));
        let has_other_library = self.other_library.is_some_and(|presence| match presence {
            Presence::Listed => true,
            Presence::MissingSince(since) => since.elapsed() < RETURN_OF_OTHER_LIBRARY,
        });
        let wants_less = topics().any(TopicConflicts::has_claims)
            || pairs().any(|(own, stored)| own.conflict(stored).is_some());
        let wants_more = pairs().any(|(own, stored)| stored.conflict(own).is_some());
        let mut data = member.consumer_data();
        for subscription in &mut data.subscription_data_set {
            if has_other_library || wants_less {
                subscription.sub_version = 0;
            } else if wants_more {
                // The other member may have started later, or its clock may be ahead.
                subscription.sub_version =
                    subscription.sub_version.max(self.stored_version.saturating_add(1));
            }
        }
        data
    }
}

/// Two of Java's heartbeat intervals. A restarted broker lists its members only after their next heartbeats.
const RETURN_OF_OTHER_LIBRARY: Duration = Duration::from_secs(60);
