//! Messages to the user on standard error.

use std::io::{self, Write as _};

use rocketmq_client::{Listing, TopicBroker};
use rocketmq_transport::Excerpt;

/// Writes a line. A failure is ignored, since there is no other place to report it.
pub(crate) fn print(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Warns about the queues of `broker` that take messages and cannot be read.
pub(crate) fn warn_of_unread_queues(broker: &TopicBroker) {
    if broker.read_queues < broker.write_queues {
        let name = Excerpt::name(&broker.name);
        let first = broker.read_queues;
        let last = broker.write_queues - 1;
        print(&format!(
            "warning: queues {first} to {last} of broker {name} are left out: they are only for sending"
        ));
    }
}

/// Warns about each name server that failed to contribute to `listing`.
pub(crate) fn warn_if_partial<T>(listing: &Listing<T>) {
    for failure in &listing.failures {
        print(&format!("warning: the list may be incomplete: name server {failure}"));
    }
}
