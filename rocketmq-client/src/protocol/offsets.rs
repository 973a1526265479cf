//! Operations on the offsets of queues and groups.

pub(crate) mod commit_offset;
pub(crate) mod committed_offset;
pub(crate) mod offset;
pub(crate) mod reset_offset;
