//! The health of brokers, as sends, heartbeats and probes show it.

mod evidence;
mod heartbeat;
mod monitor;
mod ping;
mod table;

pub(crate) use self::{
    evidence::{Evidence, SLOW},
    heartbeat::send_heartbeats,
    monitor::{HealthMonitor, RouteHealth},
    table::Health,
};
