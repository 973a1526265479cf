//! Messages of all queues, from an offset on.

use std::num::NonZeroUsize;

use rocketmq_client::{PullConsumer, PullShutdownReport, PulledMessage, ReceiveError};
use rocketmq_transport::ErrorChain;

use super::{
    POLL_TIME, SHUTDOWN_TIMEOUT,
    args::{AckArg, ConsumeArgs},
    filter, position,
    source::{MessageSource, OffsetCounts, SourceReport},
    warn_of_unreadable,
    watch::StatusWatch,
};
use crate::{connect::client, error::CommandError};

pub(super) struct PullSource {
    consumer: PullConsumer,
    /// Whether the offsets of written messages are committed.
    acks: bool,
    acked: u64,
}

impl PullSource {
    pub(super) fn new(args: &ConsumeArgs) -> Result<Self, CommandError> {
        let builder = client(&args.connect)?
            .pull_consumer(&*args.group, &*args.topics[0])
            .filter(filter(args))
            .start(position(args.from))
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

    async fn receive(&mut self, max: NonZeroUsize) -> Result<Vec<PulledMessage>, ReceiveError> {
        self.consumer.receive_batch(max).await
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
        let PullShutdownReport { committed, uncommitted, unreadable, skipped, truncated, .. } =
            self.consumer.shutdown(SHUTDOWN_TIMEOUT).await;
        OffsetCounts { acked: self.acked, committed, uncommitted, unreadable, skipped, truncated }
    }
}
