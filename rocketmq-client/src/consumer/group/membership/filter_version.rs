//! Chooses the version with which a member registers its filters at one server.
//!
//! A server keeps the filter with the highest version, even after its member has left. Our pulls carry their
//! own filter, but the stored one has two other uses:
//!
//! - Brokers apply it to the pulls of Java's members, which renew theirs only when their share changes.
//! - Our members learn from it what another member wants, also behind the proxy.
//!
//! So a member *shows* its filters, by registering them with a higher version, only if another member needs
//! to see them. Otherwise it registers version 0, which replaces nothing:
//!
//! | the stored filters are those of | the member shows its own |
//! |---|---|
//! | anyone, while the group has a member of another library | never |
//! | a member that wants more, such as `A \|\| B` beside `A` | never |
//! | a member that wants less | at once |
//! | a member that wants other tags, such as `A \|\| B` beside `A \|\| C` | when it joins, and again after a member with another digest has joined |
//! | a member that has left, and all others are like this one | with its next heartbeat |
//!
//! In the fourth case the members take turns. In a rolling deployment, a new member reads the old filters and
//! shows its own. The old members leave those in place until each has had time to read them. Then one of them
//! puts the old filters back, for the next new member.
//!
//! Each heartbeat follows a member list, because a version cannot be taken back.

use std::{mem, time::Duration};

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
    /// When this member first read the `stored` filters.
    stored_since: Option<Instant>,
    /// The `stored_version` that the last heartbeat was meant to exceed.
    replaced_version: Option<i64>,
    /// Whether all listed members have the same digest.
    is_uniform: bool,
    /// Whether a member with another digest has joined since this member last found its own filters stored.
    is_unknown_to_newcomer: bool,
    /// Whether the last list had this member.
    is_listed: bool,
}

/// What a heartbeat does to the stored filters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// It leaves them, with version 0.
    Keep,
    /// It replaces those of a member that has started earlier.
    ReplaceOlder,
    /// It replaces those of a member that has left.
    ReplaceOutdated,
    /// It replaces them, because another member may skip this one's messages until then.
    Correct,
}

impl FilterVersion {
    pub(super) fn listed(&mut self, member: &Member, members: &[String]) {
        if !members.iter().all(|id| is_ours(id)) {
            self.other_library = Some(Presence::Listed);
        } else if self.other_library == Some(Presence::Listed) {
            self.other_library = Some(Presence::MissingSince(Instant::now()));
        }
        self.is_uniform = members.iter().all(|id| digest_in(id) == digest_in(&member.id));
        self.is_listed = members.contains(&member.id);
        self.forget_unless_listed(members);
    }

    /// Records that a member with another digest has joined.
    pub(super) const fn record_newcomer(&mut self) {
        self.is_unknown_to_newcomer = true;
    }

    /// Records what the server has stored for the `group`. Returns the filters if they are those of a listed
    /// member.
    pub(super) fn record(&mut self, member: &Member, group: &ConsumerConnections) -> Option<&[ReadSettings]> {
        let filters = || group.subscription_table.values();
        let before = mem::replace(&mut self.stored, filters().map(ReadSettings::registered).collect());
        let digest = ReadSettings::digest(&self.stored);
        if digest != ReadSettings::digest(&before) {
            self.stored_since = Some(Instant::now());
        }
        if Some(digest) == digest_in(&member.id) {
            self.is_unknown_to_newcomer = false;
        }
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

    /// Whether `member` should send its next heartbeat now. If the server has ignored one correction, the
    /// next waits for the regular heartbeat.
    pub(super) fn needs_correction(&self, member: &Member) -> bool {
        self.replaced_version != Some(self.stored_version) && self.effect(member) == Effect::Correct
    }

    /// The registration for a heartbeat that `member` sends now.
    pub(super) fn registration(&mut self, member: &Member) -> ConsumerData {
        let effect = self.effect(member);
        self.replaced_version = (effect == Effect::Correct).then_some(self.stored_version);
        let mut data = member.consumer_data();
        for subscription in &mut data.subscription_data_set {
            subscription.sub_version = match effect {
                Effect::Keep => 0,
                Effect::ReplaceOlder => subscription.sub_version,
                // The other member may have started later, or its clock may be ahead.
                Effect::ReplaceOutdated | Effect::Correct => {
                    subscription.sub_version.max(self.stored_version.saturating_add(1))
                }
            };
        }
        data
    }

    fn effect(&self, member: &Member) -> Effect {
        let has_other_library = self.other_library.is_some_and(|presence| match presence {
            Presence::Listed => true,
            Presence::MissingSince(since) => since.elapsed() < RETURN_OF_OTHER_LIBRARY,
        });
        if has_other_library {
            return Effect::Keep;
        }
        let topics = || member.subscribed().map(|topic| &topic.conflicts);
        let pairs = || topics().flat_map(|it| self.stored.iter().map(|stored| (&it.read_settings, stored)));
        let wants_less = pairs().any(|(own, stored)| own.conflict(stored).is_some());
        let wants_more = pairs().any(|(own, stored)| stored.conflict(own).is_some());
        match (wants_more, wants_less) {
            (true, false) => Effect::Correct,
            (true, true) if self.has_turn(member) => Effect::Correct,
            (_, true) => Effect::Keep,
            // A member that wants more may be about to show its filters, or may be reconnecting.
            (false, false) if topics().any(TopicConflicts::has_claims) => Effect::Keep,
            (false, false) if self.is_uniform => Effect::ReplaceOutdated,
            (false, false) => Effect::ReplaceOlder,
        }
    }

    /// Whether `member` may replace filters with other tags than its own.
    fn has_turn(&self, member: &Member) -> bool {
        if !self.is_listed {
            // The others read the stored filters as soon as they see this member, before they give it queues.
            return true;
        }
        let reading_time = member.settings.rebalance_interval + READING_MARGIN;
        self.is_unknown_to_newcomer && self.stored_since.is_some_and(|since| since.elapsed() >= reading_time)
    }
}

/// Allows for the requests with which a member reads the list and the stored filters.
const READING_MARGIN: Duration = Duration::from_secs(1);
/// Two of Java's heartbeat intervals. A restarted broker lists its members only after their next heartbeats.
const RETURN_OF_OTHER_LIBRARY: Duration = Duration::from_secs(60);
