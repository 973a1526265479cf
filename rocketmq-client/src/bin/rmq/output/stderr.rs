//! Messages to the user on standard error.

use std::io::{self, Write as _};

/// Writes a line. A failure is ignored, since there is no other place to report it.
pub(crate) fn print(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Warns about each name server that has no part in `listing`.
pub(crate) fn warn_if_partial<T>(listing: &rocketmq_client::Listing<T>) {
    for failure in &listing.failures {
        print(&format!("warning: the list may be incomplete: name server {failure}"));
    }
}
