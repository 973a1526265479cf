//! Shared test support: in-memory networks, and a model of the brokers.

pub(crate) mod group_brokers;
pub(crate) mod group_network;
pub(crate) mod link;
pub(crate) mod network;
pub(crate) mod records;
pub(crate) mod sweep;
pub(crate) mod values;
pub(crate) mod wall_clock;
