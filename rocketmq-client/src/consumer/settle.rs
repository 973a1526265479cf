//! Acks, releases and extensions: requests about one delivery, each with a deadline of its own.

use std::{sync::Arc, time::Duration};

use rocketmq_transport::{Certainty, RequestDeadline, Transport};
use tokio::time::Instant;

use super::{
    ack_queues::AckQueues,
    error::SettleError,
    lease::{Lease, LeasedRecord},
};
use crate::{
    broker_address::BrokerAddress,
    observe::ConsumerObserver,
    operation_error::{OperationError, PeerFailure},
    protocol::{ack::AckMessage, invisible_time::ChangeInvisibleTime, receipt_handle::ReceiptHandle},
    retryable::BrokerRetry,
    routes::Routes,
};

/// Settles deliveries at their brokers. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Settler {
    pub(super) observer: ConsumerObserver,
    pub(super) acks: Arc<AckQueues>,
    pub(super) transport: Transport,
    pub(super) routes: Routes,
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) timeout: Duration,
}

impl Settler {
    /// Confirms that a message was processed, or returns it to the broker, which delivers it again after a delay. The request is sent with the
    /// last message of the record.
    pub(super) async fn settle(
        &self,
        lease: &Lease,
        retry_after: Option<Duration>,
    ) -> Result<(), SettleError> {
        if lease.settle(retry_after) { self.finish(&lease.record).await } else { Ok(()) }
    }

    /// Acks a record whose messages are all settled. If one was returned, the record is delivered again.
    pub(super) async fn finish(&self, record: &LeasedRecord) -> Result<(), SettleError> {
        match record.outcome() {
            (handle, None) => {
                self.ack(record, &handle).await?;
                record.renew(None, Some(Instant::now()));
                Ok(())
            }
            (_, Some(delay)) => self.change(record, delay).await,
        }
    }

    /// Makes a record invisible for `duration` from now on.
    pub(super) async fn extend(&self, record: &LeasedRecord, duration: Duration) -> Result<(), SettleError> {
        let _extension = record.extension.lock().await;
        self.change(record, duration).await
    }

    /// Sends an ack until its outcome is final. A repeated ack changes nothing.
    async fn ack(&self, record: &LeasedRecord, handle: &ReceiptHandle) -> Result<(), SettleError> {
        let deadline = RequestDeadline::after(self.timeout);
        let ack = |peer| async move {
            self.acks.ack(&BrokerAddress { name: handle.broker.clone(), peer }, handle, deadline).await
        };
        self.retry(record, handle, deadline).run(ack).await.map_err(|failure| settle_error(&failure))
    }

    /// Changes the invisible time, to [`MAX_INVISIBLE_TIME`] at most. A repeated request can cause one more delivery, which is also possible without it.
    async fn change(&self, record: &LeasedRecord, duration: Duration) -> Result<(), SettleError> {
        let (began, duration) = (Instant::now(), duration.min(MAX_INVISIBLE_TIME));
        let (handle, _) = record.outcome();
        let request = ChangeInvisibleTime {
            message: AckMessage::new(&self.acks.group, &self.acks.topic, &handle),
            invisible_ms: i64::try_from(duration.as_millis()).unwrap_or(i64::MAX),
        };
        let deadline = RequestDeadline::after(self.timeout);
        let changed = self.retry(record, &handle, deadline).call(&self.transport, &request).await;
        let changed = changed.map_err(|failure| settle_error(&failure))?.map_err(|error| {
            let error = OperationError::Unreadable { content: "invisible time", reason: Arc::new(error) };
            SettleError::new(error, Certainty::Unknown)
        })?;
        record.renew(changed.map(|changed| changed.new_handle(&handle)), began.checked_add(duration));
        Ok(())
    }

    fn retry<'a>(
        &'a self,
        record: &LeasedRecord,
        handle: &'a ReceiptHandle,
        deadline: RequestDeadline,
    ) -> BrokerRetry<'a> {
        BrokerRetry::new(&self.routes, &self.topic, &handle.broker, record.peer.clone(), deadline)
    }
}

fn settle_error(failure: &PeerFailure) -> SettleError {
    SettleError::new(failure.error().clone(), failure.certainty())
}

/// Brokers cannot store the end of a longer one (`timerMaxDelaySec`), and deliver the message at once if the time overflows.
pub(super) const MAX_INVISIBLE_TIME: Duration = Duration::from_secs(3 * 24 * 60 * 60);
