//! Progress bars on standard error.

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::log::StderrLog;

/// A bar for `expected` steps, or a counter. It is hidden unless standard error is a terminal without a log.
pub(crate) fn bar(expected: Option<u64>, log: StderrLog) -> ProgressBar {
    if log == StderrLog::On || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let template = match expected {
        Some(_) => "{wide_bar} {human_pos}/{human_len} {per_sec} {eta}",
        None => "{spinner} {human_pos} {per_sec} {elapsed}",
    };
    let style = ProgressStyle::with_template(template).expect("the template has only known keys");
    let bar = ProgressBar::with_draw_target(expected, ProgressDrawTarget::stderr()).with_style(style);
    bar.enable_steady_tick(REDRAW_INTERVAL);
    bar
}

/// How often a bar is drawn while no step ends.
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);
