//! The health of brokers, as sends, heartbeats and probes show it.

mod evidence;
mod monitor;
mod ping;
pub(crate) mod probe;
mod table;

pub(crate) use self::{
    evidence::Evidence,
    monitor::{HealthMonitor, RouteHealth},
    ping::ping_proxies,
    table::Health,
};
