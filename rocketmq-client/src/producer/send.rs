//! Carrying out one send.

mod attempt_loop;
mod connection;
mod exchange;
pub(super) mod observed;
mod prepare;
mod requirements;
mod reroute;
mod sharding_key;
pub(super) mod single;
pub(super) mod state;
