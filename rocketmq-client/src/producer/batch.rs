//! Sending several messages in one request.

pub(super) mod auto;
mod late;
pub(super) mod ordered;
pub(super) mod sending;
pub(super) mod split;
pub(super) mod unordered;
