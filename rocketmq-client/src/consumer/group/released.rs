//! What the application is told about a queue that a member gives up.

use crate::message::queue::MessageQueue;

/// The argument of [`before_release`](crate::GroupConsumerBuilder::before_release).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReleasedQueue {
    /// The queue.
    pub queue: MessageQueue,
    /// The offset of the first unfinished message, where the next owner should start. `None` if the queue had
    /// no position yet.
    pub offset: Option<i64>,
    /// Whether the member lost the queue's lock, for example because its process was suspended. Another
    /// member may have made progress since, so `offset` must not overwrite a later offset.
    pub is_lost: bool,
}
