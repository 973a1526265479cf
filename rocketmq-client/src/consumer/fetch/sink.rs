//! The side of a consumer that takes the messages of one queue.

use tokio::time::Instant;

use super::{pulled::PulledContent, queue::PullSeries};
use crate::offsets::OffsetError;

/// Decides where the pulls of a queue begin and how many messages they ask for, and takes these.
pub(crate) trait Sink: Send + Sync {
    /// The offset at which the queue begins, and the committed one.
    fn find_start(&self) -> impl Future<Output = Result<(i64, Option<i64>), OffsetError>> + Send;

    /// The queue has begun at an offset that is not committed.
    fn commit_soon(&self);

    /// Waits until messages from `offset` on are wanted, and returns how many at most. Cancel safe.
    fn demand(&self, offset: i64) -> impl Future<Output = usize> + Send;

    /// The pull that began at `sent` has a response, which names the `end` of the queue. Its messages follow.
    fn responded(&self, _sent: Instant, _end: i64) {}

    fn push(&self, series: PullSeries, contents: Vec<PulledContent>);

    /// Whether messages of the queue wait for the application.
    fn has_buffered(&self) -> bool;
}
