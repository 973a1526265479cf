//! The options of one send.

use std::{num::NonZeroU32, time::Duration};

use rocketmq_transport::RequestDeadline;

use super::retry::{Duplicates, WhenUnreachable};
use crate::message::queue::MessageQueue;

/// The options of one send. They take precedence over the settings of the producer.
///
/// # Examples
///
/// ```
/// use rocketmq_client::{MessageQueue, SendOptions};
///
/// let mut options = SendOptions::default();
/// options.queue = Some(MessageQueue::new("orders", "broker-a", 3));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SendOptions {
    /// The deadline of the whole send. Default: the producer's `timeout` after the start of the send.
    pub deadline: Option<RequestDeadline>,
    /// The queue. The message is then sent to the broker of this queue only. Default: the next queue in turn.
    pub queue: Option<MessageQueue>,
    /// Whether the send may be repeated if its outcome is unknown. Default: the producer's setting.
    pub duplicates: Option<Duplicates>,
    /// The maximum number of requests. Default: the producer's setting.
    pub attempts: Option<NonZeroU32>,
    /// How long an attempt runs alone, before a further one may begin. Default: the producer's setting.
    pub attempt_timeout: Option<Duration>,
    /// What the send does if no broker accepts connections. Default: the producer's setting.
    pub when_unreachable: Option<WhenUnreachable>,
}
