//! The options of one send.

use std::{num::NonZeroU32, time::Duration};

use rocketmq_transport::RequestDeadline;

use super::retry::{Duplicates, WhenUnreachable};
use crate::message::queue::MessageQueue;

/// Options for a single send, which override the producer's settings.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use rocketmq_client::{Duplicates, Message, Producer, SendOptions, transport::RequestDeadline};
///
/// # async fn doc(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
/// let options = SendOptions::default()
///     .with_deadline(RequestDeadline::after(Duration::from_secs(1)))
///     .with_duplicates(Duplicates::Forbid);
/// producer.send_with(Message::new("orders", "two apples"), options).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SendOptions {
    /// The deadline of the whole send. Default: the producer's `timeout`, counted from the start of the send.
    pub deadline: Option<RequestDeadline>,
    /// The queue to send to. The send then never fails over to another broker. Default: the queue of the
    /// message's lite topic or sharding key, or else the next queue in round-robin order.
    pub queue: Option<MessageQueue>,
    /// Whether the send may be retried or hedged while its outcome is unknown. Default: the producer's
    /// setting.
    pub duplicates: Option<Duplicates>,
    /// The maximum number of requests. Default: the producer's setting.
    pub attempts: Option<NonZeroU32>,
    /// How long an attempt may run before it is [hedged](crate::ProducerBuilder::attempt_timeout). Default:
    /// the producer's setting.
    pub attempt_timeout: Option<Duration>,
    /// What the send does if no broker accepts connections. Default: the producer's setting.
    pub when_unreachable: Option<WhenUnreachable>,
}

impl SendOptions {
    /// Sets [`deadline`](Self::deadline), which covers the whole send. A deadline is a point in time, so
    /// create a new one for each send.
    #[must_use]
    pub const fn with_deadline(mut self, deadline: RequestDeadline) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Sets [`queue`](Self::queue).
    #[must_use]
    pub fn with_queue(mut self, queue: MessageQueue) -> Self {
        self.queue = Some(queue);
        self
    }

    /// Sets [`duplicates`](Self::duplicates).
    #[must_use]
    pub const fn with_duplicates(mut self, duplicates: Duplicates) -> Self {
        self.duplicates = Some(duplicates);
        self
    }

    /// Sets [`attempts`](Self::attempts).
    #[must_use]
    pub const fn with_attempts(mut self, attempts: NonZeroU32) -> Self {
        self.attempts = Some(attempts);
        self
    }

    /// Sets [`attempt_timeout`](Self::attempt_timeout).
    #[must_use]
    pub const fn with_attempt_timeout(mut self, attempt_timeout: Duration) -> Self {
        self.attempt_timeout = Some(attempt_timeout);
        self
    }

    /// Sets [`when_unreachable`](Self::when_unreachable).
    #[must_use]
    pub const fn with_when_unreachable(mut self, when_unreachable: WhenUnreachable) -> Self {
        self.when_unreachable = Some(when_unreachable);
        self
    }
}
