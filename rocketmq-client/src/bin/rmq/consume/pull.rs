//! Messages of all queues, from an offset on.

use std::fmt;

use rocketmq_client::{PullConsumer, PullShutdownReport, PulledMessage, QueuePosition, ReceiveError};
use rocketmq_transport::ErrorChain;

use super::{
    POLL_TIME, SHUTDOWN_TIMEOUT, filter,
    source::{MessageSource, SourceReport},
    warn_of_unreadable,
    watch::StatusWatch,
};
use crate::{
    args::{AckArg, ConsumeArgs, OffsetPoint},
    client::client,
    error::CommandError,
};

pub(super) struct PullSource {
    consumer: PullConsumer,
    /// Whether the offsets of written messages are committed.
    acks: bool,
    acked: u64,
}

struct PullCounts {
    acked: u64,
    offsets: PullShutdownReport,
}

impl PullSource {
    pub(super) fn new(args: &ConsumeArgs) -> Result<Self, CommandError> {
        if args.report_acks {
            return Err(CommandError::usage(
                "--report-acks needs --mode pop: in pull mode, offsets are committed",
            ));
        }
        let start = match args.from {
            OffsetPoint::Earliest => QueuePosition::Earliest,
            OffsetPoint::Latest => QueuePosition::Latest,
            OffsetPoint::Time(time) => QueuePosition::Time(time),
        };
        let builder = client(&args.connect)?
            .pull_consumer(&*args.group, &*args.topic)
            .filter(filter(args))
            .start(start)
            .max_body_bytes(args.max_body_bytes)
            .on_unreadable(|error| warn_of_unreadable(error, "it is skipped"))
            .poll_time(POLL_TIME);
        let builder = if args.wait_for_topic { builder.wait_for_topic() } else { builder };
        let consumer = builder.build().map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
        Ok(Self { consumer, acks: args.ack != AckArg::None, acked: 0 })
    }
}

impl MessageSource for PullSource {
    type Message = PulledMessage;

    fn watch(&self) -> StatusWatch {
        let consumer = self.consumer.clone();
        StatusWatch::new(move || consumer.status())
    }

    async fn receive(&mut self) -> Result<PulledMessage, ReceiveError> {
        self.consumer.receive().await
    }

    async fn add_written(&mut self, message: PulledMessage) {
        if self.acks {
            message.ack();
            self.acked += 1;
        }
    }

    /// The offset of its queue does not pass the message.
    fn add_unwritten(&mut self, _: PulledMessage) {}

    async fn finish(self) -> impl SourceReport {
        PullCounts { acked: self.acked, offsets: self.consumer.shutdown(SHUTDOWN_TIMEOUT).await }
    }
}

impl SourceReport for PullCounts {
    fn is_complete(&self) -> bool {
        self.offsets.uncommitted == 0 && self.offsets.unreadable == 0
    }
}

impl fmt::Display for PullCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "acked: {}, queues with a committed offset: {}", self.acked, self.offsets.committed)?;
        let PullShutdownReport { uncommitted, unreadable, skipped, truncated, .. } = self.offsets;
        let counts = [
            ("queues whose offset was not committed", uncommitted as u64),
            ("skipped as unreadable", unreadable),
            ("deleted before they were read", skipped),
            ("queues that had lost their end", truncated),
        ];
        counts
            .iter()
            .filter(|(_, count)| *count > 0)
            .try_for_each(|(name, count)| write!(f, ", {name}: {count}"))
    }
}
