//! Whether the members of a consumer group have followed a reset.

use std::fmt;

use super::request::QueueReset;
use crate::{admin::error::AdminError, message::queue::MessageQueue};

/// A reset at one broker: the result of [`Admin::reset_and_check`](crate::Admin::reset_and_check).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CheckedReset {
    /// The old and new offset of each queue.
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

/// One member's status after a reset on one broker.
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

/// Whether a member has followed (applied) an offset reset.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ResetStatus {
    /// The member resumed at the new offsets.
    Followed,
    /// The member had not applied the reset when the wait expired. It may do so later, or never.
    NotFollowed,
    /// It is unknown whether the member applied the reset.
    Unchecked(UncheckedReason),
}

/// Why it is not known whether a member has followed a reset.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum UncheckedReason {
    /// The wait was zero, so the member was not queried.
    NotAsked,
    /// The member does not report its queues. POP and pull consumers never do.
    NoReport,
    /// The request for the member's state failed.
    Failed(AdminError),
    /// The member left the group before it was seen to apply the reset.
    Left,
    /// The member has processed messages, but was never seen below its old offset. It may have rewound and
    /// caught up between two polls.
    Inconclusive,
}

impl fmt::Display for UncheckedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAsked => f.write_str("it was not asked"),
            Self::NoReport => f.write_str("it reports no offsets, as POP and pull consumers do"),
            Self::Failed(error) => error.fmt(f),
            Self::Left => f.write_str("it has left the group"),
            Self::Inconclusive => {
                f.write_str("no rewind was observed, but it may have rewound and caught up")
            }
        }
    }
}
