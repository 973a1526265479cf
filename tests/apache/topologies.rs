//! Proxies, replicas, static topics, and servers that fail or move.

mod absent;
#[cfg(feature = "slow")]
mod copied_retries;
#[cfg(feature = "slow")]
mod copied_settings;
mod copies;
#[cfg(feature = "slow")]
mod deleted;
mod failing;
#[cfg(feature = "slow")]
pub(crate) mod failover;
mod incidents;
#[cfg(feature = "slow")]
mod migration;
mod moved;
mod pair;
#[cfg(feature = "slow")]
mod procedures;
mod proxy;
#[cfg(feature = "slow")]
mod proxy_backlog;
mod proxy_limits;
mod proxy_outages;
#[cfg(feature = "slow")]
mod renamed;
mod restarted;
pub(crate) mod static_topics;
#[cfg(feature = "slow")]
mod two_proxies;
