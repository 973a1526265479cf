//! Guarantees of consumers and producers under seeded schedules of faults.

mod consumer_schedules;
pub(crate) mod delivery_schedules;
mod load_shapes;
mod overload_schedules;
mod pipeline_schedules;
mod pull_schedules;
