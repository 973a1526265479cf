//! Sending several messages in one request.

pub(super) mod auto;
pub(super) mod split;
