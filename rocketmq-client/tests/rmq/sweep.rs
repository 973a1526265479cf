//! Tests with several costly cases. `cargo test` runs the first. With `SWEEP=all`, as in `.ci/run`, it runs
//! all.

use std::env;

/// The first of `cases`, or all of them.
pub(crate) fn cases<I: IntoIterator>(cases: I) -> impl Iterator<Item = I::Item> {
    let sweep = env::var_os("SWEEP");
    assert!(sweep.as_ref().is_none_or(|value| value == "all"), "SWEEP must be `all` or unset");
    cases.into_iter().take(if sweep.is_some() { usize::MAX } else { 1 })
}
