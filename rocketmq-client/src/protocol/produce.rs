//! The operations of producers.

pub(crate) mod announce_transactions;
pub(crate) mod batch;
pub(crate) mod check_transaction;
pub(crate) mod end_transaction;
pub(crate) mod push_reply;
pub(crate) mod recall;
pub(crate) mod send;
