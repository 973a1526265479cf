//! Where a group begins in the queues for which it has no offset.
//!
//! Brokers apply [`StartPosition::Latest`] to each queue when it is first read. That skips the messages of a queue that is added later, or
//! whose broker is reached late. So a new group gets its offsets at each broker once, and all other requests ask for the earliest message.

use std::{
    borrow::Cow,
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Peer, RequestDeadline};
use tokio::{
    sync::OnceCell,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::settle::Settler;
use crate::{
    cluster::{queue_offsets::QueueOffsets, retry::call_options},
    compatibility::Feature,
    consumer::{filter::MessageFilter, long_poll::millis},
    error::operation::OperationError,
    protocol::{
        consume::pop::{PopRequest, StartPosition},
        offsets::{commit_offset::CommitOffset, committed_offset::Uncommitted},
        operation,
        status::StatusClass,
    },
};

/// The start of a consumer with [`StartPosition::Latest`].
#[derive(Debug, Default)]
pub(super) struct GroupStart {
    /// When the consumer was first used, in milliseconds since the Unix epoch.
    began: OnceLock<i64>,
    /// Whether no broker had an offset before this consumer stored one.
    is_new_group: OnceCell<bool>,
    brokers: Mutex<HashMap<Arc<str>, Arc<BrokerProgress>>>,
}

#[derive(Debug, Default)]
struct BrokerProgress {
    /// Kept, because a first try may store only some of the offsets.
    needs_offsets: OnceCell<bool>,
    position: OnceCell<StartPosition>,
}

impl GroupStart {
    /// Returns the time of the first call. A new group receives all messages from then on.
    pub(super) fn begin(&self) -> i64 {
        *self.began.get_or_init(|| millis(UNIX_EPOCH.elapsed().unwrap_or_default()).saturating_add(1))
    }

    /// The position for requests to a broker. The first call stores the offsets of a new group there. Cancel safe.
    pub(super) async fn position(
        &self,
        at: GroupAtBroker<'_>,
        filter: &MessageFilter,
    ) -> Result<StartPosition, OperationError> {
        let progress = {
            let mut brokers = self.brokers.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(brokers.entry(Arc::clone(at.broker)).or_default())
        };
        let decide = async {
            match Box::pin(self.prepare(at, filter, &progress)).await {
                Ok(()) => Ok(StartPosition::Earliest),
                Err(OperationError::Answer { code, remark })
                    if StatusClass::of(code, &remark) != StatusClass::Unavailable =>
                {
                    // A broker may deliver messages although it refuses requests about offsets, as for a static topic.
                    at.pop_nothing(StartPosition::Latest, filter).await?;
                    let error = OperationError::Answer { code, remark };
                    tracing::warn!(broker = &**at.broker, %error, "the broker decides where new queues begin");
                    Ok(StartPosition::Latest)
                }
                Err(error @ OperationError::Unreadable { .. }) => {
                    tracing::info!(broker = &**at.broker, %error, "the broker decides where new queues begin");
                    Ok(StartPosition::Latest)
                }
                Err(error) => Err(error),
            }
        };
        progress.position.get_or_try_init(|| decide).await.copied()
    }

    async fn prepare(
        &self,
        at: GroupAtBroker<'_>,
        filter: &MessageFilter,
        progress: &BrokerProgress,
    ) -> Result<(), OperationError> {
        let needs_offsets = async {
            Ok::<_, OperationError>(
                at.committed(0).await?.is_none()
                    && *self.is_new_group.get_or_init(|| at.is_new_elsewhere()).await,
            )
        };
        if !*progress.needs_offsets.get_or_try_init(|| needs_offsets).await? {
            return Ok(());
        }
        // This creates the group. With `popConsumerKVServiceEnable` it stores no offsets.
        at.pop_nothing(StartPosition::Latest, filter).await?;
        for queue_id in 0..at.queue_counts().get(at.broker).copied().unwrap_or_default() {
            let chosen = at.committed(queue_id).await?;
            if chosen != Some(0) {
                let offset = at.queue(queue_id).first_from(self.begin()).await?;
                if chosen.is_none_or(|chosen| offset < chosen) {
                    at.commit(queue_id, offset).await?;
                }
            }
        }
        Ok(())
    }
}

/// Single requests about a group to one broker. The caller reports their failures, and repeats them.
#[derive(Clone, Copy)]
pub(super) struct GroupAtBroker<'a> {
    pub(super) settler: &'a Arc<Settler>,
    pub(super) broker: &'a Arc<str>,
    pub(super) peer: &'a Peer,
    pub(super) connect_within: Duration,
}

impl GroupAtBroker<'_> {
    /// Fails if the version of the broker lacks `feature`.
    pub(super) async fn require(self, feature: &'static Feature) -> Result<(), OperationError> {
        let version = operation::server_version(&self.settler.transport, self.peer, self.options()).await?;
        Ok(version.require(feature)?)
    }

    /// Requests zero messages. The broker checks permissions and filter, and stores an offset for each queue without one.
    pub(super) async fn pop_nothing(
        self,
        start: StartPosition,
        filter: &MessageFilter,
    ) -> Result<(), OperationError> {
        let ((expression_type, expression), [group, topic, broker]) = (filter.expression(), self.names());
        let request = PopRequest {
            group,
            topic,
            queue_id: PopRequest::ALL_QUEUES,
            max_messages: 0,
            invisible_ms: millis(REQUEST_TIMEOUT),
            poll_ms: 0,
            born_ms: 0,
            start,
            expression,
            expression_type: expression_type.into(),
            order: false,
            attempt_id: Cow::Borrowed(""),
            broker,
        };
        operation::call(&self.settler.transport, self.peer, &request, Bytes::new(), self.options())
            .await
            .map(drop)
    }

    /// Whether no other broker that responds has an offset of the group.
    async fn is_new_elsewhere(self) -> bool {
        let mut asked = JoinSet::new();
        for broker in self.queue_counts().into_keys().filter(|broker| broker != self.broker) {
            let settler = self.settler.clone();
            asked.spawn(async move {
                let peer = settler.routes.master(&settler.topic, &broker)?;
                let other = GroupAtBroker {
                    settler: &settler,
                    broker: &broker,
                    peer: &peer,
                    connect_within: OTHERS_WAIT,
                };
                timeout(OTHERS_WAIT, other.committed(0)).await.ok()?.ok()?
            });
        }
        let is_new = asked.join_all().await.iter().all(Option::is_none);
        if !is_new {
            // The offsets may be those of another consumer that starts a new group just now, and has not reached this broker yet.
            sleep(OTHERS_WAIT).await;
        }
        is_new
    }

    fn queue_counts(self) -> HashMap<Arc<str>, i32> {
        let route = self.settler.routes.cached_whole(&self.settler.topic);
        let queues = route.iter().flat_map(|route| &route.queue_datas);
        queues.map(|queues| (queues.broker_name.as_str().into(), queues.read_queue_nums)).collect()
    }

    async fn committed(self, queue_id: i32) -> Result<Option<i64>, OperationError> {
        self.queue(queue_id).committed(&self.settler.acks.group, Uncommitted::NotFound).await
    }

    async fn commit(self, queue_id: i32, offset: i64) -> Result<(), OperationError> {
        let [group, topic, broker] = self.names();
        self.queue(queue_id).offset(&CommitOffset { group, topic, queue_id, offset, broker }).await.map(drop)
    }

    fn queue(&self, queue_id: i32) -> QueueOffsets<'_> {
        QueueOffsets {
            transport: &self.settler.transport,
            log: self.settler.routes.log(),
            peer: self.peer,
            broker: self.broker,
            topic: &self.settler.acks.topic,
            queue_id,
            options: self.options(),
            on_late: None,
        }
    }

    fn names(&self) -> [Cow<'_, str>; 3] {
        [&*self.settler.acks.group, &*self.settler.acks.topic, &**self.broker].map(Cow::Borrowed)
    }

    fn options(self) -> CallOptions {
        let mut options = call_options(RequestDeadline::after(REQUEST_TIMEOUT));
        options.connect_within = self.connect_within;
        options
    }
}

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a broker without offsets waits for the other brokers, and for other consumers.
const OTHERS_WAIT: Duration = Duration::from_secs(2);
