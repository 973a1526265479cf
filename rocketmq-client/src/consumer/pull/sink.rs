//! The way from a queue to the buffer of a pull consumer.

use std::sync::Arc;

use super::{shared::PullShared, start::GroupStart};
use crate::{
    consumer::{
        fetch::{
            pulled::{Pulled, PulledContent},
            queue::{AssignedQueue, PullSeries},
            sink::Sink,
        },
        long_poll::MAX_BATCH,
    },
    offsets::OffsetError,
};

/// Appends the messages of a queue to the window.
pub(super) struct WindowSink {
    pub(super) shared: Arc<PullShared>,
    pub(super) queue: Arc<AssignedQueue>,
    pub(super) start: Arc<GroupStart>,
}

impl Sink for WindowSink {
    async fn find_start(&self) -> Result<(i64, Option<i64>), OffsetError> {
        self.start.find(&self.shared, &self.queue.queue).await
    }

    fn commit_soon(&self) {
        self.shared.started.notify_one();
    }

    async fn demand(&self, _: i64) -> usize {
        MAX_BATCH
    }

    fn push(&self, series: PullSeries, contents: Vec<PulledContent>) {
        let pulled = |content| Pulled { queue: Arc::clone(&self.queue), series, content };
        drop(self.shared.fetcher.window.push(contents.into_iter().map(pulled).collect()));
    }

    fn has_buffered(&self) -> bool {
        self.queue.has_buffered()
    }
}
