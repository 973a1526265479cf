//! Consumer guarantees under seeded fault schedules. The other modules in this folder are built by
//! `simulation.rs`.

mod consumer_schedules;
mod load_shapes;
mod pull_schedules;
