//! The end that a queue had at a moment.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::position::QueuePosition;
use crate::{
    message::queue::MessageQueue,
    offsets::{OffsetError, Offsets},
};

/// The start of a consumer or a seek: the moment that [`QueuePosition::Latest`] refers to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// Until then the end of a queue counts as that at the moment. Later it is searched by time, which depends on the clocks of both machines.
    recent_until: Instant,
    pub(crate) time: SystemTime,
}

impl Moment {
    pub(crate) fn now() -> Self {
        Self { recent_until: Instant::now() + MAX_DELAY, time: SystemTime::now() }
    }

    /// The same moment after a failure, however short that was.
    pub(crate) fn passed(self) -> Self {
        Self { recent_until: Instant::now(), ..self }
    }

    /// The offset that `position` had at this moment.
    pub(crate) async fn find(
        self,
        offsets: &Offsets,
        queue: &MessageQueue,
        position: QueuePosition,
    ) -> Result<i64, OffsetError> {
        let is_late = || position == QueuePosition::Latest && Instant::now() >= self.recent_until;
        if !is_late() {
            let offset = position.find(offsets, queue).await?;
            if !is_late() {
                return Ok(offset);
            }
        }
        QueuePosition::Time(self.time).find(offsets, queue).await
    }
}

/// Longer than it takes to reach a healthy broker.
const MAX_DELAY: Duration = Duration::from_secs(1);
