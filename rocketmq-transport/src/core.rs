//! The transport's state machines: request records, pending tables, the writer's queues (lanes), and the
//! admission budget.
//!
//! Nothing here does I/O or reads a clock; the current time is an argument. With `--cfg rocketmq_loom` the
//! locks and atomics of these modules are those of a model checker, and `models` explores how their threads
//! interleave.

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
