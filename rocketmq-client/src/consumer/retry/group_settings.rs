//! The last reading of a group's `retryQueueNums` at each broker.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    cluster::retry_queues::RetryQueues, error::operation::OperationError, protocol::status::is_rejection,
};

/// The readings by the name of the broker. Concurrent failures share one request.
#[derive(Debug, Default)]
pub(super) struct GroupSettings(Mutex<HashMap<Arc<str>, Arc<tokio::sync::Mutex<Option<Reading>>>>>);

#[derive(Clone, Copy, Debug)]
struct Reading {
    queues: RetryQueues,
    requested_at: Instant,
    valid_until: Instant,
}

impl GroupSettings {
    /// The last reading if it is recent, and was not requested before `not_before`. Otherwise awaits `read`.
    pub(super) async fn get(
        &self,
        broker: &Arc<str>,
        not_before: Option<Instant>,
        read: impl Future<Output = Result<RetryQueues, OperationError>>,
    ) -> RetryQueues {
        // No code that can panic runs under the lock.
        let slot = Arc::clone(
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(Arc::clone(broker)).or_default(),
        );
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
        *last = Some(Reading { queues, requested_at: now, valid_until: Instant::now() + life });
        queues
    }
}

const LIFE: Duration = Duration::from_secs(10);
const LIFE_OF_REFUSAL: Duration = Duration::from_secs(60);
const LIFE_OF_FAILURE: Duration = Duration::from_secs(1);
