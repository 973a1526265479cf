//! A consumer whose kind a test chooses at run time. `MessageConsumer` cannot be a trait object.

use std::{
    num::{NonZeroU32, NonZeroUsize},
    time::Duration,
};

use rocketmq_client::{
    ConsumerStatus, GroupConsumer, MessageDelivery as _, MessageQueue, PopConsumer, PullConsumer,
    ReceiveError, ReceivedMessage,
};

/// One of the three consumers, with the methods that they share.
#[derive(Clone, Debug)]
pub enum AnyConsumer {
    /// A member of a group.
    Group(GroupConsumer),
    /// A pull consumer.
    Pull(PullConsumer),
    /// A POP consumer.
    Pop(PopConsumer),
}

/// Evaluates the same expression for each kind.
macro_rules! dispatch {
    ($any:expr, $consumer:ident => $call:expr) => {
        match $any {
            AnyConsumer::Group($consumer) => $call,
            AnyConsumer::Pull($consumer) => $call,
            AnyConsumer::Pop($consumer) => $call,
        }
    };
}

impl AnyConsumer {
    /// See [`GroupConsumer::start`].
    pub async fn start(&self) -> Result<(), ReceiveError> {
        dispatch!(self, consumer => consumer.start().await)
    }

    /// Receives the next message and acks it. Panics if the ack fails.
    pub async fn receive_and_ack(&self) -> Result<ReceivedMessage, ReceiveError> {
        dispatch!(self, consumer => {
            let delivery = consumer.receive().await?;
            let message = ReceivedMessage::clone(&delivery);
            delivery.settle(Ok(())).await.unwrap_or_else(|error| panic!("{error}"));
            Ok(message)
        })
    }

    /// See [`GroupConsumer::status`].
    pub fn status(&self) -> ConsumerStatus {
        dispatch!(self, consumer => consumer.status())
    }

    /// The queues assigned to a group member. Empty for the other kinds of consumer.
    pub fn assignment(&self) -> Vec<MessageQueue> {
        if let Self::Group(consumer) = self { consumer.assignment() } else { Vec::new() }
    }

    /// Pauses or resumes a queue. Has no effect on a POP consumer, which cannot choose its queues.
    pub fn set_paused(&self, queue: &MessageQueue, is_paused: bool) {
        match (self, [queue.clone()], is_paused) {
            (Self::Group(consumer), queues, true) => consumer.pause(queues),
            (Self::Group(consumer), queues, false) => consumer.resume(queues),
            (Self::Pull(consumer), queues, true) => consumer.pause(queues),
            (Self::Pull(consumer), queues, false) => consumer.resume(queues),
            (Self::Pop(_), ..) => {}
        }
    }

    /// Pauses or resumes the whole consumer.
    pub fn set_all_paused(&self, is_paused: bool) {
        dispatch!(self, consumer => if is_paused { consumer.pause_all() } else { consumer.resume_all() });
    }

    /// See [`GroupConsumer::set_max_rate`].
    pub fn set_max_rate(&self, per_second: Option<NonZeroU32>) {
        dispatch!(self, consumer => consumer.set_max_rate(per_second));
    }

    /// See [`GroupConsumer::set_concurrency`].
    pub fn set_concurrency(&self, concurrency: NonZeroUsize) {
        dispatch!(self, consumer => consumer.set_concurrency(concurrency));
    }

    /// Shuts down, and drops the report, whose type depends on the kind.
    pub async fn shutdown(&self, bound: Duration) {
        dispatch!(self, consumer => _ = consumer.shutdown(bound).await);
    }
}
