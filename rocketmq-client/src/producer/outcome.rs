//! What a send returns: receipts, errors, and the attempts in both.

pub(super) mod attempts;
pub(super) mod error;
pub(super) mod error_kind;
pub(super) mod late;
pub(super) mod location;
pub(super) mod part;
pub(super) mod receipt;
