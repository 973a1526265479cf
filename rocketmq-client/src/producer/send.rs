//! Carrying out one send.
//!
//! `single` creates the `SendState`, and `attempt_loop` drives it. `next_attempt` picks a broker, `attempt` queues the
//! request, and `attempt_end` records its result. An attempt that takes long moves to `overdue`, where others may run
//! beside it.

mod attempt;
mod attempt_end;
mod attempt_loop;
mod connection;
mod exchange;
mod health_log;
mod next_attempt;
pub(super) mod observed;
mod open_attempt;
mod overdue;
mod pause;
mod prepare;
mod requirements;
pub(super) mod reroute;
mod sharding_key;
pub(super) mod single;
pub(super) mod state;
