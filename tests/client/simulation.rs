//! The simulation. It is a separate test binary, so that `cargo test` need not build it and
//! `tests/scripts/week` can optimise it. `tests/scripts/compare` also builds it against earlier releases, so
//! it uses only API that they have.

mod schedules {
    pub(crate) mod delivery_schedules;
    mod figures;
    mod key_schedules;
    mod outage_schedules;
    mod overload_schedules;
    mod pipeline_schedules;
    mod tag_schedules;
}
#[expect(dead_code, reason = "the other tests of the client use the rest")]
mod support;
