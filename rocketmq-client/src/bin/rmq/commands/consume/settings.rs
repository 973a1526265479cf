//! The settings that the consumers of all modes share.

use std::time::Duration;

use rocketmq_client::{CorruptMessage, CorruptMessageKind, MessageFilter, QueuePosition};
use rocketmq_transport::ErrorChain;

use super::args::{ConsumeArgs, ModeArg};
use crate::{input::time::OffsetPoint, output::stderr};

/// The filter in the notation of the Java client. `*` stands for all messages.
pub(super) fn filter(args: &ConsumeArgs) -> MessageFilter {
    if let Some(expression) = &args.sql {
        return MessageFilter::Sql(expression.trim().to_owned());
    }
    let tags = args.filter.as_deref().map_or("*", str::trim);
    // mqadmin compares the members of a group by the exact text.
    if args.mode == ModeArg::Group {
        return MessageFilter::TagExpression(tags.into());
    }
    MessageFilter::TagExpression(Vec::from_iter(tags.split("||").map(str::trim)).join(" || "))
}

pub(super) const fn position(from: OffsetPoint) -> QueuePosition {
    match from {
        OffsetPoint::Earliest => QueuePosition::Earliest,
        OffsetPoint::Latest => QueuePosition::Latest,
        OffsetPoint::Time(time) => QueuePosition::Time(time),
    }
}

pub(super) fn warn_of_unreadable(error: &CorruptMessage, consequence: &str) {
    let remedy = if error.kind() == CorruptMessageKind::TooLarge { " (see --max-body-bytes)" } else { "" };
    stderr::print(&format!("warning: {}{remedy}; {consequence}", ErrorChain::new(error)));
}

/// The long-poll time. It is short because exiting waits for the last poll.
pub(super) const POLL_TIME: Duration = Duration::from_secs(1);
/// The timeout for returning prefetched messages.
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
