//! The last reading of a group's `retryQueueNums` at each broker.

use std::{collections::HashMap, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;
use tokio::time::Instant;

use crate::{
    cluster::retry_queues::RetryQueues, error::operation::OperationError, protocol::status::is_rejection,
    runtime::sync::Mutex,
};

/// The readings by the name of the broker. Concurrent failures share one request.
#[derive(Debug)]
pub(super) struct GroupSettings {
    group: Arc<str>,
    readings: Mutex<HashMap<Arc<str>, Arc<LastReading>>>,
}

/// Locked while the settings are read.
type LastReading = tokio::sync::Mutex<Option<Reading>>;

#[derive(Clone, Copy, Debug)]
struct Reading {
    queues: RetryQueues,
    requested_at: Instant,
    valid_until: Instant,
}

impl GroupSettings {
    pub(super) fn new(group: Arc<str>) -> Self {
        Self { group, readings: Mutex::default() }
    }

    /// The last reading if it is recent, and was not requested before `not_before`. Otherwise awaits `read`.
    pub(super) async fn get(
        &self,
        broker: &Arc<str>,
        not_before: Option<Instant>,
        read: impl Future<Output = Result<RetryQueues, OperationError>>,
    ) -> RetryQueues {
        let slot = Arc::clone(self.readings.lock().entry(Arc::clone(broker)).or_default());
        let mut last = slot.lock().await;
        let now = Instant::now();
        if let Some(last) =
            last.filter(|last| now < last.valid_until && Some(last.requested_at) >= not_before)
        {
            return last.queues;
        }
        let (queues, life) = match read.await {
            Ok(queues) => (queues, LIFE),
            Err(error) if is_rejection(&error) => (RetryQueues::default(), LIFE_OF_REFUSAL),
            Err(_) => (RetryQueues::default(), LIFE_OF_FAILURE),
        };
        if let Some(last) = *last {
            self.log_change(broker, last.queues, queues);
        }
        *last = Some(Reading { queues, requested_at: now, valid_until: Instant::now() + life });
        queues
    }

    /// Send-backs have relied on `before`. Unless it was cheap to read again after each of them, some may have met the new setting.
    fn log_change(&self, broker: &str, before: RetryQueues, after: RetryQueues) {
        let (group, broker, within_ms) = (&self.group, Excerpt::name(broker), LIFE.as_millis());
        match before.configured.zip(after.configured).filter(|_| !before.is_cheap_to_read) {
            Some((1.., ..=0)) => tracing::error!(
                %group, %broker, within_ms,
                "the group has lost its retry queues: messages that failed just after the change were discarded, if any"
            ),
            Some((before @ 1.., after)) if after > before => tracing::warn!(
                %group, %broker, within_ms,
                "the group has more retry queues: messages that failed just after the change wait until its retry topic has as many"
            ),
            _ => {}
        }
    }
}

const LIFE: Duration = Duration::from_secs(10);
const LIFE_OF_REFUSAL: Duration = Duration::from_secs(60);
const LIFE_OF_FAILURE: Duration = Duration::from_secs(1);
