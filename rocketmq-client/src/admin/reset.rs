//! Moving the offsets of a consumer group, and checking that its members follow.

mod check;
mod evidence;
mod report;
mod request;
mod watch;

pub use self::{
    check::ResetCheckOptions,
    report::{CheckedReset, MemberReset, ResetStatus, UncheckedReason},
    request::{QueueReset, ResetPoint},
};
