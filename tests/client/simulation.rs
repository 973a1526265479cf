//! The simulation. It is a separate test binary, so that `cargo test` need not build it and `tests/week` can
//! optimise it.

mod schedules {
    pub(crate) mod delivery_schedules;
    mod overload_schedules;
    mod pipeline_schedules;
}
#[expect(dead_code, reason = "the other tests of the client use the rest")]
mod support;
