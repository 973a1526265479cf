//! Tests with many costly cases. `cargo test` runs a sample of them. With `SWEEP=all`, as in `.ci/run`, it
//! runs all.

use std::env;

use proptest::test_runner::Config;

/// The first of `cases`, or all of them.
pub(crate) fn cases<I: IntoIterator>(cases: I) -> impl Iterator<Item = I::Item> {
    cases.into_iter().take(if is_full() { usize::MAX } else { 1 })
}

/// The settings of a property test that draws one in 32 of `cases`, or all of them.
pub(crate) fn random_cases(cases: u32) -> Config {
    Config::with_cases(if is_full() { cases } else { cases.div_ceil(32) })
}

fn is_full() -> bool {
    let Some(value) = env::var_os("SWEEP") else { return false };
    assert_eq!(value, "all", "SWEEP must be `all` or unset");
    true
}
