//! A message that was pulled, in the buffer and in the application.

use std::{
    fmt,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use tokio::time::Instant;

use crate::{
    consumer::{
        error::ReceiveError,
        fetch::{
            pulled::{Pulled, PulledContent},
            queue::{AssignedQueue, PullSeries},
        },
        window::Window,
    },
    core::trace_topic::{MessageTrace, TracedProcessing},
    message::received::{CorruptMessage, ReceivedMessage},
};

/// A message that [`PullConsumer::receive`](crate::PullConsumer::receive) has returned.
///
/// One that is dropped without an ack holds the committed offset of its queue until a seek or a restart. The consumer warns of that once a minute.
#[must_use = "the offset of a queue does not pass a message that is not acked"]
pub struct PulledMessage {
    message: ReceivedMessage,
    queue: Arc<AssignedQueue>,
    series: PullSeries,
    /// Read only by the drop, so it synchronises nothing.
    is_acked: AtomicBool,
    /// If its processing is recorded in a trace topic.
    traced: Option<Box<TracedProcessing>>,
}

impl PulledMessage {
    /// Records the processing of the message in a trace topic, from now until it is acked.
    pub(super) fn trace(&mut self, trace: Option<&Arc<MessageTrace>>, group: &Arc<str>) {
        self.traced = TracedProcessing::begin(trace, group, &self.message).map(Box::new);
    }

    /// The message.
    #[must_use]
    pub const fn message(&self) -> &ReceivedMessage {
        &self.message
    }

    /// Marks the message as processed. Sends nothing: the consumer commits the offsets of its queues at intervals.
    ///
    /// The committed offset of a queue is that of its first message that is not acked. So after a restart the messages from there on are
    /// received again, also those that were acked. Has no effect if a seek has moved the queue since the message was received.
    pub fn ack(&self) {
        self.is_acked.store(true, Relaxed);
        self.queue.ack(self.series, self.message.queue_offset());
        if let Some(traced) = &self.traced {
            traced.end(true);
        }
    }
}

impl Drop for PulledMessage {
    fn drop(&mut self) {
        if !*self.is_acked.get_mut() {
            self.queue.drop_unacked(self.series, self.message.queue_offset());
        }
    }
}

impl Deref for PulledMessage {
    type Target = ReceivedMessage;

    fn deref(&self) -> &ReceivedMessage {
        &self.message
    }
}

impl fmt::Debug for PulledMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PulledMessage").field(&self.message).finish()
    }
}

impl Pulled {
    pub(super) const fn is_failure(&self) -> bool {
        matches!(self.content, PulledContent::Failure(_))
    }

    /// The message, or the error, unless the queue has moved since. A message that cannot be read is acked after its `report`.
    pub(super) fn hand_out(
        self,
        now: Instant,
        report: impl Fn(&CorruptMessage),
    ) -> Option<Result<PulledMessage, ReceiveError>> {
        let Self { queue, series, content } = self;
        match content {
            PulledContent::Message(packed) => {
                let offset = packed.queue_offset();
                match queue.hand_out(series, offset, now).then(|| packed.unpack())? {
                    Ok(message) => {
                        return Some(Ok(PulledMessage {
                            message,
                            queue,
                            series,
                            is_acked: false.into(),
                            traced: None,
                        }));
                    }
                    Err(error) => report(&error),
                }
                queue.ack(series, offset);
            }
            _ if !queue.is_current(series) => {}
            PulledContent::Unreadable(offset, error) => {
                let is_next = queue.hand_out(series, offset, now);
                report(&error);
                if is_next {
                    queue.ack(series, offset);
                }
            }
            PulledContent::Failure(error) => return Some(Err(*error)),
        }
        None
    }
}

impl Window<Pulled> {
    /// Waits for the next message. Cancel safe: a message is either returned or stays in the buffer.
    pub(super) async fn next(&self, report: impl Fn(&CorruptMessage)) -> Result<PulledMessage, ReceiveError> {
        loop {
            let arrived = self.arrived();
            if let Some(next) = self.try_next(&report) {
                return next;
            }
            if let Some(failure) = self.take_failure() {
                return Err(failure);
            }
            self.wait(arrived).await;
        }
    }

    pub(super) fn try_next(
        &self,
        report: impl Fn(&CorruptMessage),
    ) -> Option<Result<PulledMessage, ReceiveError>> {
        let now = Instant::now();
        loop {
            if let Some(next) = self.pop(now)?.hand_out(now, &report) {
                return Some(next);
            }
        }
    }
}
