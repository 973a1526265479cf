//! Whether the members of a consumer group have followed a reset.

use std::fmt;

use super::request::QueueReset;
use crate::{admin::error::AdminError, message::queue::MessageQueue};

/// A reset at one broker: the result of [`Admin::reset_and_check`](crate::Admin::reset_and_check).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CheckedReset {
    /// The moves of the offsets.
    pub queues: Vec<QueueReset>,
    /// The registered members that read these queues or may do so, ordered by id.
    pub members: Vec<MemberReset>,
}

impl CheckedReset {
    /// The members whose status is [`ResetStatus::NotFollowed`].
    pub fn not_followed(&self) -> impl Iterator<Item = &MemberReset> {
        self.members.iter().filter(|member| matches!(member.status, ResetStatus::NotFollowed))
    }
}

/// What is known of one member after a reset at one broker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberReset {
    /// The client id.
    pub id: String,
    /// The worst status of its queues.
    pub status: ResetStatus,
    /// The queues that have this status. Empty if the member has reported none.
    pub queues: Vec<MessageQueue>,
}

/// Whether a member has followed a reset.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ResetStatus {
    /// It has continued at the new offsets.
    Followed,
    /// It had not done so when the time was up. It may follow later, or never.
    NotFollowed,
    /// It may or may not have followed.
    Unchecked(UncheckedReason),
}

/// Why it is not known whether a member has followed a reset.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum UncheckedReason {
    /// The time to wait was zero, so it was not asked.
    NotAsked,
    /// It reports no queues, as POP and pull consumers do.
    NoReport,
    /// The request for its state has failed.
    Failed(AdminError),
    /// It has left the group before it was seen to follow.
    Left,
    /// It was never seen before its old offset, but has processed messages. It may have caught up between two requests.
    Inconclusive,
}

impl fmt::Display for UncheckedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAsked => f.write_str("it was not asked"),
            Self::NoReport => f.write_str("it reports no offsets, as POP and pull consumers do"),
            Self::Failed(error) => error.fmt(f),
            Self::Left => f.write_str("it has left the group"),
            Self::Inconclusive => f.write_str("it was not seen to go back, but may have caught up again"),
        }
    }
}
