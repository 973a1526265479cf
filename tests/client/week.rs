//! The simulation alone, as a program that is quick to optimise. `tests/week` runs it.

mod schedules {
    pub(crate) mod delivery_schedules;
    mod overload_schedules;
    mod pipeline_schedules;
}
#[expect(dead_code, reason = "the other tests of the client use the rest")]
mod support;
