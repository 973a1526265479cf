//! The transport's state machines: request records, pending tables, the writer's queues (lanes), and the
//! admission budget.
//!
//! Nothing here does I/O or reads a clock; the current time is an argument. With `--cfg rocketmq_loom` the
//! locks and atomics of these modules are those of a model checker, and `models` explores how their threads
//! interleave.
//!
//! # Rules for locks
//!
//! These rules hold for the whole crate:
//!
//! - No lock is taken while another one is held, except that the reader holds the pending table while it
//!   passes a few responses to their records.
//! - Waking tasks, logging, spawning, and dropping permits, frames, responses or errors all happen after the
//!   lock is released. A `tracing` layer may therefore call into the transport.

pub(crate) mod budget;
pub(crate) mod deadline;
pub(crate) mod failure;
pub(crate) mod generation;
pub(crate) mod lane;
mod linked_slab;
pub(crate) mod pending;
pub(crate) mod request;
pub(crate) mod stage;
pub(crate) mod sync;

#[cfg(all(test, rocketmq_loom))]
mod models;
#[cfg(test)]
mod wake_counter;
