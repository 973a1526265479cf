//! Resetting a consumer group's offsets, and checking that its members follow the reset, that is, resume at
//! the new offsets.

mod check;
mod evidence;
mod report;
pub(crate) mod request;
mod watch;

pub use self::{
    check::ResetCheckOptions,
    report::{CheckedReset, MemberReset, ResetStatus, UncheckedReason},
    request::{QueueReset, ResetPoint},
};
