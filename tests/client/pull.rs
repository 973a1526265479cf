//! The pull consumer.

mod changes;
mod embedded;
mod positions;
pub(crate) mod scripted;
