//! The pull consumer.

pub(crate) mod basics;
mod changes;
