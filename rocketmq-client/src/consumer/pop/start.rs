//! Fixing where a group begins at each broker, without receiving a message.
//!
//! Brokers apply [`StartPosition::Latest`] to each queue when it is first read. That skips the messages of a queue that is added later, or
//! whose broker is reached late. So the consumer stores the start of a new group itself, and its requests ask for the earliest message.

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Peer, RequestDeadline};
use tokio::{sync::OnceCell, task::JoinSet, time::sleep};

use super::{
    proxy::pop_error,
    settle::Settler,
    source::{DeliveryOrder, Source},
};
use crate::{
    cluster::retry::call_options,
    compatibility::Feature,
    consumer::{
        error::ReceiveError,
        fetch::loss,
        filter::MessageFilter,
        long_poll::{POLL_PAUSES, millis},
        monitor::{Monitor, SourceMonitor},
        position::QueuePosition,
        route_watcher::RouteWatcher,
        start::GroupStart,
    },
    error::operation::OperationError,
    offsets::{OffsetError, readable_queues},
    protocol::{
        consume::pop::{PopRequest, StartPosition},
        operation,
        status::StatusClass,
    },
    runtime::sync::Mutex,
};

/// The start of a consumer at each of its brokers. It keeps the client alive.
#[derive(Debug)]
pub(super) struct BrokerStarts {
    pub(super) group: GroupStart,
    settler: Arc<Settler>,
    filter: MessageFilter,
    /// What brokers need for this consumer.
    feature: &'static Feature,
    /// The position for the requests to each broker, once its offsets are prepared.
    positions: Mutex<HashMap<Arc<str>, Arc<OnceCell<StartPosition>>>>,
}

impl BrokerStarts {
    pub(super) fn new(
        group: GroupStart,
        settler: Arc<Settler>,
        filter: MessageFilter,
        feature: &'static Feature,
    ) -> Self {
        Self { group, settler, filter, feature, positions: Mutex::default() }
    }

    /// Asks all brokers of the topic until each has a position for the group, or refuses it.
    pub(super) async fn start(self: &Arc<Self>, monitor: &Monitor) -> Result<(), ReceiveError> {
        self.group.begin();
        // Not the monitor of the consumer, whose sources may wait for room in the buffer.
        let monitor = monitor.fork();
        let mut watcher = RouteWatcher::new(&self.settler.routes, &monitor);
        let (mut asked, mut tasks) = (HashSet::new(), JoinSet::new());
        let ask_all = async {
            loop {
                let route = watcher.try_next().await?;
                for Source { broker, .. } in Source::all(&route, DeliveryOrder::Any) {
                    if asked.insert(Arc::clone(&broker)) {
                        tasks.spawn(Arc::clone(self).start_at(monitor.source(&broker)));
                    }
                }
            }
        };
        tokio::select! {
            failed = ask_all => failed,
            ready = monitor.ready() => ready.inspect(|()| monitor.started()),
        }
    }

    /// The monitor waits for `source` until it is dropped at the end.
    async fn start_at(self: Arc<Self>, source: SourceMonitor) {
        let (Settler { routes, topic, .. }, mut pauses) = (&*self.settler, POLL_PAUSES);
        let attempt = async || {
            let peer = routes
                .master(topic, &source.broker)
                .ok_or_else(|| ReceiveError::NoMaster { broker: Arc::clone(&source.broker) })?;
            let position = self.position(&source, &peer, REQUEST_TIMEOUT).await?;
            self.pop_nothing(&source, &peer, position).await
        };
        while let Err(error) = attempt().await {
            source.failed(error);
            routes.request_refresh(topic);
            sleep(pauses.next()).await;
        }
    }

    /// Where the broker of `source` is to begin in a queue for which the group has no offset. Precedes each request for messages, and fails
    /// if the broker is too old for it. Cancel safe.
    pub(super) async fn position(
        &self,
        source: &SourceMonitor,
        peer: &Peer,
        connect_within: Duration,
    ) -> Result<StartPosition, ReceiveError> {
        let version = operation::server_version(&self.settler.transport, peer, options(connect_within)).await;
        let version = version.map_err(OperationError::from);
        if let Err(error) = version.and_then(|version| Ok(version.require(self.feature)?)) {
            return Err(pop_error(&self.settler, source, peer, error).await);
        }
        let position = {
            let mut positions = self.positions.lock();
            Arc::clone(positions.entry(Arc::clone(&source.broker)).or_default())
        };
        position.get_or_try_init(|| Box::pin(self.prepare(source, peer))).await.copied()
    }

    async fn prepare(&self, source: &SourceMonitor, peer: &Peer) -> Result<StartPosition, ReceiveError> {
        let (Settler { routes, topic, .. }, broker) = (&*self.settler, &source.broker);
        let mut queues =
            routes.cached_whole(topic).map(|route| readable_queues(topic, &route)).unwrap_or_default();
        // A proxy will refuse the consumer, and its group should not be left with offsets.
        queues.retain(|queue| queue.broker() == &**broker && !routes.is_proxy(peer));
        let Some(queue) = queues.first().cloned() else { return Ok(StartPosition::Earliest) };
        let prepare = async {
            let used = self.group.prepare(queues).await?;
            loss::commit_within_queues(&self.group.store, peer, used).await
        };
        let error = match prepare.await {
            Ok(()) => return Ok(StartPosition::Earliest),
            Err(OffsetError::Operation(error)) => error,
            Err(error) => return Err(ReceiveError::Position { queue, error }),
        };
        // A broker may deliver messages although it refuses requests about offsets, as for a static topic.
        let is_refused = matches!(&error, OperationError::Answer { code, remark } if StatusClass::of(*code, remark) != StatusClass::Unavailable);
        if !is_refused && !matches!(error, OperationError::Unreadable { .. }) {
            return Err(ReceiveError::at(broker, error));
        } else if self.group.position() != QueuePosition::Latest {
            return Ok(StartPosition::Earliest);
        } else if is_refused {
            self.pop_nothing(source, peer, StartPosition::Latest).await?;
            tracing::warn!(broker = &**broker, %error, "the broker decides where new queues begin");
        } else {
            tracing::info!(broker = &**broker, %error, "the broker decides where new queues begin");
        }
        Ok(StartPosition::Latest)
    }

    /// Requests zero messages. The broker checks permissions and filter, and stores an offset for each queue without one.
    async fn pop_nothing(
        &self,
        source: &SourceMonitor,
        peer: &Peer,
        start: StartPosition,
    ) -> Result<(), ReceiveError> {
        let (Settler { acks, transport, .. }, (expression_type, expression)) =
            (&*self.settler, self.filter.expression());
        let request = PopRequest {
            group: Cow::Borrowed(&acks.group),
            topic: Cow::Borrowed(&acks.topic),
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
            broker: Cow::Borrowed(&source.broker),
        };
        match operation::call(transport, peer, &request, Bytes::new(), options(REQUEST_TIMEOUT)).await {
            Ok(_) => Ok(()),
            Err(error) => Err(pop_error(&self.settler, source, peer, error).await),
        }
    }
}

fn options(connect_within: Duration) -> CallOptions {
    let mut options = call_options(RequestDeadline::after(REQUEST_TIMEOUT));
    options.connect_within = connect_within;
    options
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
