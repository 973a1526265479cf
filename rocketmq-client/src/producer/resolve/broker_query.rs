//! Querying one broker for one message, until the answer is final.

use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{Code, Peer, RequestDeadline, Transport};
use tokio::time::{Instant, sleep};

use crate::{
    address::broker::BrokerAddress,
    cluster::{
        retry::{BrokerRetry, RETRY_PAUSES, call_options},
        routes::Routes,
    },
    error::operation::OperationError,
    message::{
        properties::UNIQ_KEY,
        queue::MessageQueue,
        stored::{StoredRecord, StoredRecords},
    },
    producer::{
        outcome::location::{MessageLocation, StoredCopy},
        policy::plan::is_worth_starting,
    },
    protocol::{
        admin::query::{KeyKind, QueryMessage},
        operation,
        status::StatusClass,
    },
};

/// A query for one message at one broker.
pub(super) struct BrokerQuery {
    pub(super) transport: Transport,
    pub(super) routes: Routes,
    pub(super) broker: BrokerAddress,
    pub(super) topic: Arc<str>,
    pub(super) message_id: Arc<str>,
    pub(super) deadline: RequestDeadline,
}

impl BrokerQuery {
    /// Runs the query. Returns the broker, at the address that was queried last, with the copy that it has, or the error.
    pub(super) async fn run(self) -> (BrokerAddress, Result<Option<StoredCopy>, OperationError>) {
        let BrokerAddress { name, peer } = &self.broker;
        let mut retry = BrokerRetry::new(&self.routes, &self.topic, name, peer.clone(), self.deadline);
        let outcome = self.find(&mut retry).await;
        (BrokerAddress { name: name.clone(), peer: retry.peer().clone() }, outcome)
    }

    /// Sends requests until the broker has the message, has not found it for [`INDEX_DELAY`], or has refused the query,
    /// or until there is no time for another request. If the broker has moved, the next request goes to its new
    /// address.
    async fn find(&self, retry: &mut BrokerRetry<'_>) -> Result<Option<StoredCopy>, OperationError> {
        let (mut key_kind, mut pauses, mut final_at) = (KeyKind::Unique, RETRY_PAUSES, None);
        loop {
            let outcome = retry.run(|peer| async move { self.send(&peer, key_kind).await }).await;
            match outcome.map_err(|failure| failure.error().clone()) {
                Ok(None) => {
                    let now = Instant::now();
                    let final_at = *final_at.get_or_insert(now + INDEX_DELAY);
                    let wait = pauses.next().min(final_at.saturating_duration_since(now));
                    if wait.is_zero() || !is_worth_starting(self.deadline.remaining(now + wait)) {
                        return Ok(None);
                    }
                    sleep(wait).await;
                }
                Err(error) if key_kind == KeyKind::Unique && is_signature_refused(&error) => {
                    key_kind = KeyKind::Unspecified;
                }
                outcome => return outcome,
            }
        }
    }

    /// Sends one request. It gets a share of the remaining time, so that another one can follow if the connection is
    /// dead.
    async fn send(&self, peer: &Peer, key_kind: KeyKind) -> Result<Option<StoredCopy>, OperationError> {
        let now = Instant::now();
        let share = (self.deadline.remaining(now) / 2).clamp(MIN_SHARE, MAX_SHARE);
        let options = call_options(self.deadline.capped_at(now + share));
        let query = QueryMessage {
            topic: self.routes.namespace().qualify(&self.topic),
            key: Cow::Borrowed(&self.message_id),
            max: MAX_RECORDS,
            // The whole store: the clocks of the broker and the client may differ.
            begin: 0,
            end: i64::MAX,
            key_kind,
        };
        let call = operation::call(&self.transport, peer, &query, Bytes::new(), options);
        self.select(call.await?)
    }

    /// Finds the message among `records`. There may be others, because the broker's index has only the hashes of keys.
    fn select(&self, records: StoredRecords) -> Result<Option<StoredCopy>, OperationError> {
        let mut unreadable = None;
        for record in records {
            match record {
                Ok(record) if record.property(UNIQ_KEY) == Some(&self.message_id) => {
                    return Ok(Some(self.copy(&record)));
                }
                Ok(_) => {}
                Err(error) => unreadable = Some(error),
            }
        }
        match unreadable {
            Some(error) => Err(OperationError::Unreadable { content: "record", reason: Arc::new(error) }),
            None => Ok(None),
        }
    }

    fn copy(&self, record: &StoredRecord) -> StoredCopy {
        let since_epoch = Duration::from_millis(u64::try_from(record.store_timestamp).unwrap_or_default());
        StoredCopy {
            location: MessageLocation {
                queue: MessageQueue::new(self.topic.clone(), self.broker.name.clone(), record.queue_id),
                queue_offset: record.queue_offset,
                offset_message_id: record.offset_message_id(),
            },
            stored_at: UNIX_EPOCH.checked_add(since_epoch).unwrap_or(UNIX_EPOCH),
        }
    }
}

/// Whether a broker has refused the signature of the query. Brokers before 5.0 do so if the query has an extension
/// field, see [`KeyKind::Unspecified`].
fn is_signature_refused(error: &OperationError) -> bool {
    matches!(error, OperationError::Answer { code: Code::SYSTEM_ERROR, remark }
        if StatusClass::of(Code::SYSTEM_ERROR, remark) == StatusClass::Rejected)
}

/// How long a broker may take to index a message that it has stored.
const INDEX_DELAY: Duration = Duration::from_secs(1);
/// The minimum time for a request, if there is as much.
const MIN_SHARE: Duration = Duration::from_millis(500);
/// The maximum time for a request.
const MAX_SHARE: Duration = Duration::from_secs(3);
/// The maximum number of records in a response. The message may be stored more than once, and other keys may have the
/// same hash.
const MAX_RECORDS: i32 = 32;
