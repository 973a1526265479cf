//! `--mode pop`: shares the topic's messages with the group's other consumers.

use std::{num::NonZeroUsize, time::Duration};

use rocketmq_client::{Client, Delivery, PopConsumer, ReceiveError, StartPosition};
use rocketmq_transport::ErrorChain;
use tokio::time::timeout;

use super::{
    ack_line::AckWriter,
    args::ConsumeArgs,
    settings::{POLL_TIME, SHUTDOWN_TIMEOUT, filter, warn_of_unreadable},
    settlement::Settlement,
    source::{MessageSource, SourceReport},
    watch::StatusWatch,
};
use crate::{error::CommandError, input::time::OffsetPoint};

pub(super) struct PopSource {
    consumer: PopConsumer,
    settlement: Settlement,
}

impl PopSource {
    pub(super) fn new(
        client: &Client,
        args: &ConsumeArgs,
        writer: Option<AckWriter>,
    ) -> Result<Self, CommandError> {
        let start = match args.from {
            None | Some(OffsetPoint::Earliest) => StartPosition::Earliest,
            Some(OffsetPoint::Latest) => StartPosition::Latest,
            Some(OffsetPoint::Time(_)) => {
                return Err(CommandError::usage("--from with a time needs --mode pull or group"));
            }
        };
        let builder = client
            .pop_consumer(&*args.group, &*args.topics[0])
            .filter(filter(args))
            .start(start)
            .max_body_bytes(args.max_body_bytes)
            .on_unreadable(warn_of_unreadable())
            .poll_time(POLL_TIME);
        let builder = if args.ignore_other_members { builder.ignore_other_members() } else { builder };
        let builder = if args.wait_for_topic { builder.wait_for_topic() } else { builder };
        let consumer = builder.build().map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
        Ok(Self { consumer, settlement: Settlement::new(args.ack, writer) })
    }
}

impl MessageSource for PopSource {
    type Message = Delivery;

    fn watch(&self) -> StatusWatch {
        let consumer = self.consumer.clone();
        StatusWatch::new(move || consumer.status())
    }

    async fn receive(&mut self, max: NonZeroUsize) -> Result<Vec<Delivery>, ReceiveError> {
        if self.settlement.has_batch() {
            if let Ok(received) = timeout(MAX_BATCH_WAIT, self.consumer.receive_batch(max)).await {
                return received;
            }
            self.settlement.ack_batch().await;
        }
        self.consumer.receive_batch(max).await
    }

    fn advice(&self, error: &ReceiveError) -> &'static str {
        match error {
            ReceiveError::Proxy { .. } | ReceiveError::Compacted { .. } | ReceiveError::BatchTopic { .. } => {
                "; try --mode pull"
            }
            _ => "",
        }
    }

    async fn add_written(&mut self, delivery: Delivery) {
        self.settlement.add_written(delivery).await;
    }

    fn add_unwritten(&mut self, delivery: Delivery) {
        self.settlement.add_unwritten(delivery);
    }

    async fn finish(self) -> impl SourceReport {
        // Shut down first, so that the messages returned below are not redelivered to this consumer.
        let buffered = self.consumer.shutdown(SHUTDOWN_TIMEOUT).await;
        self.settlement.finish(buffered).await
    }
}

/// How long to wait for more messages before acking an incomplete batch.
const MAX_BATCH_WAIT: Duration = Duration::from_secs(1);
