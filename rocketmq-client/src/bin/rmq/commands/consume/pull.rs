//! `--mode pull`: receives from all queues of the topic.

use std::{cell::RefCell, num::NonZeroUsize, rc::Rc};

use rocketmq_client::{
    Client, PullConsumer, PullConsumerBuilder, PullShutdownReport, PulledMessage, ReceiveError,
    cli_bridge::FOREIGN_RETRY_TOPIC,
};
use rocketmq_transport::ErrorChain;

use super::{
    args::{AckArg, ConsumeArgs},
    settings::{POLL_TIME, SHUTDOWN_TIMEOUT, filter, position, warn_of_unreadable},
    source::{MessageSource, OffsetCounts, SourceReport},
    watch::StatusWatch,
};
use crate::{error::CommandError, output::stderr};

pub(super) struct PullSource {
    /// Shared with the status watch, which must see the replacement if there is one.
    consumer: Rc<RefCell<PullConsumer>>,
    /// The fallback if brokers refuse the read-only consumer's pulls. It pulls under the group's own name.
    replacement: Option<PullConsumerBuilder>,
    /// Whether the offsets of written messages are committed.
    acks: bool,
    acked: u64,
}

impl PullSource {
    pub(super) fn new(client: &Client, args: &ConsumeArgs) -> Result<Self, CommandError> {
        let builder = client
            .pull_consumer(&*args.group, &*args.topics[0])
            .filter(filter(args))
            .max_body_bytes(args.max_body_bytes)
            .on_unreadable(warn_of_unreadable())
            .poll_time(POLL_TIME);
        let builder = if let Some(from) = args.from { builder.start(position(from)) } else { builder };
        let builder = if args.ignore_other_members { builder.ignore_other_members() } else { builder };
        let builder = if args.wait_for_topic { builder.wait_for_topic() } else { builder };
        let acks = args.ack != AckArg::None;
        let (builder, replacement) =
            if acks { (builder, None) } else { (builder.clone().read_only(), Some(builder)) };
        let consumer = builder.build().map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
        Ok(Self { consumer: Rc::new(RefCell::new(consumer)), replacement, acks, acked: 0 })
    }

    fn consumer(&self) -> PullConsumer {
        self.consumer.borrow().clone()
    }
}

impl MessageSource for PullSource {
    type Message = PulledMessage;

    fn watch(&self) -> StatusWatch {
        let consumer = Rc::clone(&self.consumer);
        StatusWatch::new(move || consumer.borrow().status())
    }

    async fn receive(&mut self, max: NonZeroUsize) -> Result<Vec<PulledMessage>, ReceiveError> {
        let error = match self.consumer().receive_batch(max).await {
            Err(error) if self.replacement.is_some() && is_about_tools_group(&error) => error,
            received => return received,
        };
        stderr::print(&format!(
            "warning: {error}; reading as the group itself, which can make its POP consumers skip these messages"
        ));
        let replacement = self.replacement.take().and_then(|builder| builder.build().ok());
        self.consumer.replace(replacement.ok_or(error)?);
        self.consumer().receive_batch(max).await
    }

    async fn add_written(&mut self, message: PulledMessage) {
        if self.acks {
            message.ack();
            self.acked += 1;
        }
    }

    /// Leaves the message unacked, so that the committed offset does not advance past it.
    fn add_unwritten(&mut self, _: PulledMessage) {}

    async fn finish(self) -> impl SourceReport {
        let PullShutdownReport { committed, uncommitted, unreadable, skipped, truncated, .. } =
            self.consumer().shutdown(SHUTDOWN_TIMEOUT).await;
        // With `--ack none`, uncommitted offsets are expected.
        let uncommitted = if self.acks { uncommitted } else { 0 };
        OffsetCounts { acked: self.acked, committed, uncommitted, unreadable, skipped, truncated }
    }
}

/// Whether the group that read-only consumers pull as, `TOOLS_CONSUMER`, is missing or forbidden to this
/// user or for this topic.
fn is_about_tools_group(error: &ReceiveError) -> bool {
    let text = error.to_string();
    matches!(error, ReceiveError::NoSuchGroup { .. })
        || text.contains("TOOLS_CONSUMER")
        || text.contains(FOREIGN_RETRY_TOPIC)
}
