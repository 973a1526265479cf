//! Whether a consumer is ready, and what limits it.
//!
//! The tasks of a consumer tell its [`monitor`] which peers respond. [`load`] samples the consumer about once
//! a second, and leaves the bottleneck with the monitor. The application gets both as a [`snapshot`].

pub(super) mod load;
pub(super) mod monitor;
pub(super) mod snapshot;
