//! `--mode group`: receives from the queues assigned to this group member.

use std::num::NonZeroUsize;

use rocketmq_client::{BuildError, Client, GroupConsumer, GroupDelivery, GroupShutdownReport, ReceiveError};
use rocketmq_transport::ErrorChain;

use super::{
    args::ConsumeArgs,
    settings::{POLL_TIME, SHUTDOWN_TIMEOUT, filter, position, warn_of_unreadable},
    source::{MessageSource, OffsetCounts, SourceReport},
    watch::StatusWatch,
};
use crate::error::CommandError;

pub(super) struct GroupSource {
    consumer: GroupConsumer,
    acked: u64,
}

impl GroupSource {
    pub(super) fn new(client: &Client, args: &ConsumeArgs) -> Result<Self, CommandError> {
        let mut builder = client
            .group_consumer(&*args.group)
            .max_body_bytes(args.max_body_bytes)
            .on_unreadable(warn_of_unreadable())
            .poll_time(POLL_TIME);
        for topic in &args.topics {
            builder = builder.subscribe(topic.as_str(), filter(args));
        }
        if let Some(from) = args.from {
            builder = builder.start(position(from));
        }
        if let Some(file) = &args.broadcast {
            builder = builder.broadcast(file);
        }
        let builder = if args.ordered { builder.ordered() } else { builder };
        let builder = if args.ignore_other_members { builder.ignore_other_members() } else { builder };
        let builder = if args.wait_for_topic { builder.wait_for_topic() } else { builder };
        let consumer = builder.build().map_err(|error| match error {
            BuildError::OffsetFile { .. } => CommandError::failed(error),
            _ => CommandError::usage(ErrorChain::new(&error)),
        })?;
        Ok(Self { consumer, acked: 0 })
    }
}

impl MessageSource for GroupSource {
    type Message = GroupDelivery;

    fn watch(&self) -> StatusWatch {
        let consumer = self.consumer.clone();
        StatusWatch::new(move || consumer.status()).with_locks()
    }

    async fn receive(&mut self, max: NonZeroUsize) -> Result<Vec<GroupDelivery>, ReceiveError> {
        self.consumer.receive_batch(max).await
    }

    async fn add_written(&mut self, delivery: GroupDelivery) {
        delivery.ack();
        self.acked += 1;
    }

    /// Releases the message, so that the committed offset does not advance past it.
    fn add_unwritten(&mut self, delivery: GroupDelivery) {
        delivery.release();
    }

    async fn finish(self) -> impl SourceReport {
        let GroupShutdownReport { committed, uncommitted, unreadable, skipped, truncated, .. } =
            self.consumer.shutdown(SHUTDOWN_TIMEOUT).await;
        OffsetCounts { acked: self.acked, committed, uncommitted, unreadable, skipped, truncated }
    }
}
