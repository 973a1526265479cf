//! The errors that all roles of a client share.

pub(crate) mod build;
pub(crate) mod operation;
