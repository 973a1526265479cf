//! Positions in a queue.

use std::time::SystemTime;

use crate::{
    message::queue::MessageQueue,
    offsets::{OffsetError, OffsetResults, Offsets, TimeBoundary},
};

/// A position in a queue, at which a [`GroupConsumer`](crate::GroupConsumer) or a [`PullConsumer`](crate::PullConsumer) begins or continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueuePosition {
    /// The first message that is still stored.
    Earliest,
    /// The end of the queue, so that only new messages are received.
    Latest,
    /// The first message that was stored at this time or later, by the clock of the broker.
    Time(SystemTime),
    /// This offset.
    Offset(i64),
}

/// What a [`PullConsumer`](crate::PullConsumer) does if a queue does not have the offset at which it would continue.
///
/// The offset is lower than that of the first message if messages were deleted before they were received. It is higher than that of the last one if
/// the topic was created again, or the broker has lost messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum InvalidOffset {
    /// It continues at the first message that it may not have received. Default.
    ///
    /// Past the end of the queue, that is the first one stored after the last message that it has pulled. If it has pulled none, it is the
    /// first one stored since the broker's last start or election. A queue is read from its first message if none is proved older, or if it
    /// lacks more than a fifth of its length.
    #[default]
    Earliest,
    /// It continues with new messages.
    Latest,
    /// It receives no more messages of the queue. [`receive`](crate::PullConsumer::receive) fails once, and
    /// [`seek`](crate::PullConsumer::seek) continues the queue.
    Fail,
}

impl QueuePosition {
    /// The offset of the position in `queue`.
    pub(crate) async fn find(self, offsets: &Offsets, queue: &MessageQueue) -> Result<i64, OffsetError> {
        let queue = [queue.clone()];
        single(match self {
            Self::Offset(offset) => return Ok(offset),
            Self::Earliest => offsets.earliest(queue).await,
            Self::Latest => offsets.latest(queue).await,
            Self::Time(time) => offsets.at_time(time, TimeBoundary::Lower, queue).await,
        })
    }
}

/// The result of a call for one queue.
pub(crate) fn single<T>(results: OffsetResults<T>) -> Result<T, OffsetError> {
    let (_, result) = results.into_iter().next().expect("each queue has a result");
    result
}

/// Logs that the next owner of `queue` gets messages again, from `offset` on.
pub(crate) fn log_leftovers(
    group: &str,
    queue: &MessageQueue,
    offset: Option<i64>,
    unfinished: u64,
    repeated: u64,
) {
    tracing::warn!(%group, %queue, offset, unfinished, repeated, "a queue is released before its messages are finished: they are repeated");
}

/// Logs that `queue` continues at `next_offset` in the place of `offset`.
pub(crate) fn log_move(queue: &MessageQueue, offset: Option<i64>, next_offset: i64, cause: &str) {
    tracing::warn!(%queue, offset, next_offset, cause, "a consumer continues at another offset of a queue");
}
