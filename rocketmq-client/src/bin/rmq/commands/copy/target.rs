//! Stores the copies, and acks their originals.

use std::{sync::Arc, time::Duration};

use indicatif::ProgressBar;
use rocketmq_client::{
    Message, PulledMessage, SendError,
    cli_bridge::{Mutex, OrderedSender, PlacedMessage, copies},
};
use rocketmq_transport::{ErrorChain, Excerpt};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    args::CopyArgs,
    checks::{Topic, failed},
    outage::Outage,
};
use crate::{error::CommandError, output::tally::Tally};

pub(super) struct Target {
    sender: OrderedSender,
    topic: Arc<str>,
    outage: Outage,
    pub(super) stored: Tally,
}

impl Target {
    /// Fixes the queues that the run sends to.
    pub(super) async fn start(topic: &Topic<'_>, args: &CopyArgs) -> Result<Self, CommandError> {
        let writable =
            Vec::from_iter(topic.brokers.iter().filter(|it| it.is_writable && it.write_queues > 0));
        if writable.is_empty() {
            return Err(failed(SIDE, "the topic is closed for writing"));
        }
        let builder = topic.client.producer(GROUP).topics([topic.name]).timeout(args.client.timeout());
        let producer = builder.queue_selector(args.queue_selector).build();
        let producer = producer.map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
        let sender = OrderedSender::new(producer, topic.name.into());
        sender.start().await.map_err(|error| failed(SIDE, error))?;
        Ok(Self {
            sender,
            topic: topic.name.into(),
            outage: Outage::new(SIDE, args.max_outage),
            stored: writable.iter().map(|broker| &*broker.name).collect(),
        })
    }

    /// Stores a copy of each message, and acks it. Retries until that is done, or `interrupt` is cancelled.
    pub(super) async fn store(
        &mut self,
        mut originals: Vec<PulledMessage>,
        is_static: bool,
        interrupt: &CancellationToken,
        bar: &ProgressBar,
    ) -> Result<(), CommandError> {
        while !originals.is_empty() && !interrupt.is_cancelled() {
            let mut copies = Vec::with_capacity(originals.len());
            let mut unplaced = None;
            for (index, original) in originals.iter().enumerate() {
                match self.place(original, is_static).await {
                    Ok(copy) => copies.push(copy),
                    Err(error) => {
                        unplaced = Some((index, error));
                        break;
                    }
                }
            }
            let outcomes = Mutex::new(vec![None; originals.len()]);
            let ended = |index: usize, outcome: Result<_, _>| {
                if outcome.is_ok() {
                    originals[index].ack();
                    bar.inc(1);
                }
                outcomes.lock()[index] = Some(outcome.map(drop));
            };
            self.sender.send(&copies, interrupt, ended).await;
            let outcomes = outcomes.into_inner();
            let is_stored = |index: usize| matches!(outcomes[index], Some(Ok(())));
            for (_, copy) in copies.iter().enumerate().filter(|(index, _)| is_stored(*index)) {
                self.stored.add(copy.queue.broker());
            }
            let failure =
                outcomes.iter().enumerate().find_map(|(index, it)| Some((index, it.clone()?.err()?)));
            if is_stored(0) {
                self.outage.end(bar);
            }
            match failure.or(unplaced) {
                Some((index, error)) if OrderedSender::is_permanent(&error) => {
                    return Err(refused(&originals[index], &error));
                }
                Some((_, error)) => {
                    // Each attempt may store another copy, so they become rarer.
                    let pause = (self.outage.fail(error, bar)? / 2).clamp(MIN_PAUSE, MAX_PAUSE);
                    interrupt.run_until_cancelled(sleep(pause)).await;
                }
                None => {}
            }
            let mut outcomes = outcomes.iter();
            originals.retain(|_| !matches!(outcomes.next(), Some(Some(Ok(())))));
        }
        Ok(())
    }

    /// The copy of `original`, with the queue of its key, or else the one for its source queue.
    async fn place(&self, original: &PulledMessage, is_static: bool) -> Result<PlacedMessage, SendError> {
        let mut message = Message::from(original.message()).with_topic(Arc::clone(&self.topic));
        copies::complete(&mut message, original.message_id(), original.properties());
        // The broker of a static topic's queue can change, and its copies must stay in one queue.
        let broker = if is_static { "" } else { original.queue().broker() };
        let queue = match self.sender.queue_of_key(&message).await? {
            Some(queue) => queue,
            None => self.sender.queue_like(broker, original.queue().id()).await?,
        };
        Ok(PlacedMessage { message, queue, is_copy: true })
    }
}

fn refused(original: &PulledMessage, error: &SendError) -> CommandError {
    CommandError::failed(format_args!(
        "the message at offset {} of {} cannot be copied, and the next run tries it again: {error}",
        original.queue_offset(),
        Excerpt::text(original.queue())
    ))
}

const SIDE: &str = "target";
/// The producer group.
const GROUP: &str = "rmq-copy";
/// The limits of the pause after a failed send.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(10);
