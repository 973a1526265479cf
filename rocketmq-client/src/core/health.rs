//! Tracking broker health from the results of sends, heartbeats and probes.

mod evidence;
mod incidents;
mod log;
mod monitor;
mod ping;
pub(crate) mod probe;
mod table;

pub(crate) use self::{
    evidence::Evidence,
    incidents::Trouble,
    log::Witness,
    monitor::{HealthMonitor, RouteHealth},
    ping::ping_proxies,
    table::Health,
};
