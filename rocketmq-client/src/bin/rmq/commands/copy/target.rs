//! Stores the copies, and acks their originals.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use indicatif::ProgressBar;
use rocketmq_client::{
    Message, MessageQueue, PulledMessage, SendError, SendErrorKind, SendReceipt,
    cli_bridge::{Mutex, OrderedSender, PlacedMessage, SharedWindow, copies},
};
use rocketmq_transport::{ErrorChain, Excerpt};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    args::CopyArgs,
    cluster::{Side, Topic, TopicPair},
    origin::{OffsetSyncs, Origin},
    outage::Outage,
};
use crate::{error::CommandError, output::tally::Tally};

pub(super) struct Target<'a> {
    from: &'a Topic<'a>,
    to: &'a Topic<'a>,
    sender: OrderedSender,
    topic: Arc<str>,
    /// Whether both topics have the same number of queues for sending.
    has_equal_queues: bool,
    syncs: OffsetSyncs,
    outage: Outage,
    /// The offset after the last copy that this run has stored in a queue.
    pub(super) ends: BTreeMap<MessageQueue, i64>,
    pub(super) stored: Tally,
}

impl<'a> Target<'a> {
    /// Fixes the queues that the run sends to.
    pub(super) async fn start(
        TopicPair { from, to }: &'a TopicPair<'a>,
        args: &CopyArgs,
        window: Arc<SharedWindow>,
    ) -> Result<Self, CommandError> {
        let writable = Vec::from_iter(to.brokers.iter().filter(|it| it.is_writable && it.write_queues > 0));
        if writable.is_empty() {
            return Err(Side::Target.failed(format_args!("{} is closed for writing", to.name)));
        }
        let builder = to.cluster.client.producer(GROUP).topics([to.name]).timeout(args.client.timeout());
        let producer = builder.queue_selector(args.queue_selector).build();
        let producer = producer.map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
        let sender = OrderedSender::new(producer, to.name.into()).with_window(window);
        sender.start().await.map_err(|error| Side::Target.failed(error))?;
        Ok(Self {
            from,
            to,
            sender,
            topic: to.name.into(),
            has_equal_queues: from.write_queues() == to.write_queues(),
            syncs: OffsetSyncs::default(),
            outage: to.cluster.outage(),
            ends: BTreeMap::new(),
            stored: writable.iter().map(|broker| &*broker.name).collect(),
        })
    }

    /// Stores a copy of each message, and acks it. Retries until that is done, or `interrupt` is cancelled.
    pub(super) async fn store(
        &mut self,
        mut originals: Vec<PulledMessage>,
        interrupt: &CancellationToken,
        bar: &ProgressBar,
    ) -> Result<(), CommandError> {
        while !originals.is_empty() && !interrupt.is_cancelled() {
            let mut copies = Vec::with_capacity(originals.len());
            let mut unplaced = None;
            let mut syncs = self.syncs.clone();
            for (index, original) in originals.iter().enumerate() {
                match self.place(original, &mut syncs).await {
                    Ok(copy) => copies.push(copy),
                    Err(error) => {
                        unplaced = Some((index, error));
                        break;
                    }
                }
            }
            let outcomes = Mutex::new(vec![None; originals.len()]);
            let ended = |index: usize, outcome: Result<SendReceipt, _>| {
                if outcome.is_ok() {
                    originals[index].ack();
                    bar.inc(1);
                }
                outcomes.lock()[index] = Some(outcome.map(|it| (it.queue().clone(), it.queue_offset())));
            };
            self.sender.send(&copies, interrupt, ended).await;
            let outcomes = outcomes.into_inner();
            for (original, outcome) in originals.iter().zip(&outcomes) {
                if let Some(Ok((queue, offset))) = outcome {
                    self.stored.add(queue.broker());
                    self.ends.insert(queue.clone(), offset + 1);
                    self.syncs.stored((original.queue(), original.queue_offset()), (queue, *offset));
                }
            }
            let failure =
                outcomes.iter().enumerate().find_map(|(index, it)| Some((index, it.clone()?.err()?)));
            if matches!(outcomes[0], Some(Ok(_))) {
                self.outage.end(bar);
            }
            match failure.or(unplaced) {
                Some((index, error)) if is_permanent(&error) => {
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
            originals.retain(|_| !matches!(outcomes.next(), Some(Some(Ok(_)))));
        }
        Ok(())
    }

    /// The copy of `original`, with the queue of its key, or else the one for its source queue.
    async fn place(
        &self,
        original: &PulledMessage,
        syncs: &mut OffsetSyncs,
    ) -> Result<PlacedMessage, SendError> {
        let mut message = Message::from(original.message()).with_topic(Arc::clone(&self.topic));
        copies::complete(&mut message, original.message_id(), original.properties());
        let source = self.from.stable_name(original.queue());
        let position = self.from.position(original.queue()).filter(|_| self.has_equal_queues);
        // A selector that stores no key, as Java's, chooses the same position at both sides.
        let (broker, id) =
            position.and_then(|it| self.to.queue_at(it)).unwrap_or((source.broker(), source.id()));
        let queue = match self.sender.queue_of_key(&message).await? {
            Some(queue) => queue,
            None => self.sender.queue_like(broker, id).await?,
        };
        // A broker may store a message with a priority in another queue.
        let certain_queue = message.priority().is_none().then_some(&queue);
        let sync = syncs.place((original.queue(), original.queue_offset()), certain_queue);
        copies::set_origin(&mut message, Origin { sync, ..Origin::of(source, original) }.to_string());
        Ok(PlacedMessage::copy(message, queue, original.message()))
    }
}

/// The topic had a route at the start, so a missing one means that its brokers are down.
fn is_permanent(error: &SendError) -> bool {
    error.is_permanent() && !matches!(error.kind(), SendErrorKind::Route(_))
}

fn refused(original: &PulledMessage, error: &SendError) -> CommandError {
    let hint = match error.kind() {
        SendErrorKind::Answer { remark, .. } if remark.contains(WRONG_TYPE) => {
            "; a proxy before 5.3.2 takes no copies for a topic of this type, so copy directly to the brokers"
        }
        _ => "",
    };
    CommandError::failed(format_args!(
        "the message at offset {} of {} cannot be copied, and the next run tries it again: {error}{hint}",
        original.queue_offset(),
        Excerpt::text(original.queue())
    ))
}

/// A part of the remark with which a proxy refuses a message for a topic of another type.
const WRONG_TYPE: &str = "TopicMessageType validate failed";
/// The producer group.
const GROUP: &str = "rmq-copy";
/// The limits of the pause after a failed send.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(10);
