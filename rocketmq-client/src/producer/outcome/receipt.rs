//! The receipts of successful sends.

use std::{slice, sync::Arc, time::Duration};

use rocketmq_transport::StageClock;

use super::{
    attempts::{Attempt, AttemptList},
    location::MessageLocation,
    part::BatchPart,
};
use crate::{
    message::{UniqueKey, queue::MessageQueue},
    protocol::produce::send::{ExtraFields, SendStatus},
};

/// The fields that all receipt types share.
#[derive(Clone, Debug)]
pub(crate) struct ReceiptDetails {
    pub(crate) message_id: UniqueKey,
    pub(crate) attempts: AttemptList,
    pub(crate) clock: StageClock,
    pub(crate) budget: Duration,
    pub(crate) may_have_duplicate: bool,
}

/// A receipt of any kind.
pub(crate) trait Receipt {
    fn details(&self) -> &ReceiptDetails;

    /// The broker's confirmation and the message ids. `None` for a one-way message.
    fn stored(&self) -> Option<(&SendReceipt, &[UniqueKey])> {
        None
    }
}

impl Receipt for SendReceipt {
    fn details(&self) -> &ReceiptDetails {
        &self.sent
    }

    fn stored(&self) -> Option<(&SendReceipt, &[UniqueKey])> {
        Some((self, slice::from_ref(&self.sent.message_id)))
    }
}

impl Receipt for OnewayReceipt {
    fn details(&self) -> &ReceiptDetails {
        &self.sent
    }
}

impl Receipt for BatchReceipt {
    fn details(&self) -> &ReceiptDetails {
        &self.receipt.sent
    }

    fn stored(&self) -> Option<(&SendReceipt, &[UniqueKey])> {
        Some((&self.receipt, &self.keys))
    }
}

/// The receipt for a message that a broker has stored.
#[derive(Clone, Debug)]
pub struct SendReceipt {
    pub(crate) sent: ReceiptDetails,
    pub(crate) status: SendStatus,
    pub(crate) location: MessageLocation,
    pub(crate) extra: Option<Arc<ExtraFields>>,
}

impl SendReceipt {
    /// Derives one message's receipt from the receipt of its batch.
    #[inline]
    pub(crate) fn of_message(&self, part: &BatchPart) -> Self {
        let sent = ReceiptDetails {
            message_id: part.message_id,
            attempts: self.sent.attempts.clone(),
            clock: part.clock(&self.sent.clock),
            budget: part.budget,
            may_have_duplicate: self.sent.may_have_duplicate,
        };
        let location = self.location.of_message(part.index);
        Self { sent, status: self.status, location, extra: self.extra.clone() }
    }

    /// How durably the message was stored. Always [`SendStatus::Stored`], unless the producer
    /// [accepts less](crate::ProducerBuilder::accept_not_durable).
    #[must_use]
    pub const fn status(&self) -> SendStatus {
        self.status
    }

    /// The client-generated message id: 32 hexadecimal digits, the same for all attempts.
    /// [`MessageId`](crate::MessageId) describes the format.
    #[must_use]
    pub fn message_id(&self) -> &str {
        self.sent.message_id.as_str()
    }

    /// The location of the message.
    #[must_use]
    pub const fn location(&self) -> &MessageLocation {
        &self.location
    }

    /// The id that the broker gave the message: its position in the broker's store, as an
    /// [`OffsetMessageId`](crate::OffsetMessageId).
    #[must_use]
    pub fn offset_message_id(&self) -> &str {
        self.location.offset_message_id()
    }

    /// The name of the broker.
    #[must_use]
    pub fn broker(&self) -> &str {
        self.location.broker()
    }

    /// The queue that the broker chose.
    #[must_use]
    pub const fn queue(&self) -> &MessageQueue {
        self.location.queue()
    }

    /// The offset in the queue.
    #[must_use]
    pub const fn queue_offset(&self) -> i64 {
        self.location.queue_offset()
    }

    /// The handle for [recalling](crate::Producer::recall) a delayed message before it is delivered. `None`
    /// if the message has no delay or uses a delay level, or if the broker is older than 5.3.2.
    #[must_use]
    pub fn recall_handle(&self) -> Option<&str> {
        self.extra.as_ref()?.recall_handle.as_deref()
    }

    /// Whether a broker may have a second copy of the message, because the send was hedged, or retried after
    /// an unknown outcome. That copy has the same [`message_id`](Self::message_id), and a recall does not
    /// reach it. Never true with [`Duplicates::Forbid`](crate::Duplicates::Forbid).
    #[must_use]
    pub const fn may_have_duplicate(&self) -> bool {
        self.sent.may_have_duplicate
    }

    /// The attempts, abridged as for [`SendError::attempts`](crate::SendError::attempts). The confirmed one
    /// is listed last, even if hedged attempts started after it.
    #[must_use]
    pub fn attempts(&self) -> &[Attempt] {
        self.sent.attempts.as_slice()
    }

    /// The time spent in each stage, over all attempts and the pauses between them.
    #[must_use]
    pub const fn stage_clock(&self) -> &StageClock {
        &self.sent.clock
    }

    /// The duration of the send.
    #[must_use]
    #[doc(alias("latency"))]
    pub fn elapsed(&self) -> Duration {
        self.sent.clock.elapsed()
    }

    /// The send's time budget. [`Duration::MAX`] means no limit.
    #[must_use]
    pub const fn budget(&self) -> Duration {
        self.sent.budget
    }
}

/// The receipt for a one-way message. A socket has accepted its last byte; the broker may not have received
/// it.
#[derive(Clone, Debug)]
pub struct OnewayReceipt {
    pub(crate) sent: ReceiptDetails,
    pub(crate) queue: MessageQueue,
}

impl OnewayReceipt {
    /// The client-generated message id: 32 hexadecimal digits.
    #[must_use]
    pub fn message_id(&self) -> &str {
        self.sent.message_id.as_str()
    }

    /// The queue that the message was sent to.
    #[must_use]
    pub const fn queue(&self) -> &MessageQueue {
        &self.queue
    }

    /// The attempts in order, including failed ones. The last one was written.
    #[must_use]
    pub fn attempts(&self) -> &[Attempt] {
        self.sent.attempts.as_slice()
    }

    /// The time spent in each stage.
    #[must_use]
    pub const fn stage_clock(&self) -> &StageClock {
        &self.sent.clock
    }

    /// The send's time budget. [`Duration::MAX`] means no limit.
    #[must_use]
    pub const fn budget(&self) -> Duration {
        self.sent.budget
    }
}

/// The receipt for a stored batch. Its messages are stored consecutively in one queue.
#[derive(Clone, Debug)]
pub struct BatchReceipt {
    pub(crate) receipt: SendReceipt,
    pub(crate) keys: Vec<UniqueKey>,
}

impl BatchReceipt {
    /// How durably the messages were stored, as for [`SendReceipt::status`].
    #[must_use]
    pub const fn status(&self) -> SendStatus {
        self.receipt.status
    }

    /// The client-generated message ids, in batch order.
    pub fn message_ids(&self) -> impl ExactSizeIterator<Item = &str> {
        self.keys.iter().map(UniqueKey::as_str)
    }

    /// The queue that the broker chose.
    #[must_use]
    pub const fn queue(&self) -> &MessageQueue {
        self.receipt.queue()
    }

    /// The offset of the first message in the queue.
    #[must_use]
    pub const fn queue_offset(&self) -> i64 {
        self.receipt.queue_offset()
    }

    /// Whether a broker may have a second copy of the batch, as for [`SendReceipt::may_have_duplicate`].
    #[must_use]
    pub const fn may_have_duplicate(&self) -> bool {
        self.receipt.may_have_duplicate()
    }

    /// The attempts in order, as for [`SendReceipt::attempts`].
    #[must_use]
    pub fn attempts(&self) -> &[Attempt] {
        self.receipt.attempts()
    }

    /// The duration of the send.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.receipt.elapsed()
    }
}
