//! Fixing where a group begins at each broker, without receiving a message.

use std::{borrow::Cow, collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::RequestDeadline;
use tokio::{task::JoinSet, time::sleep};

use super::{
    error::ReceiveError,
    long_poll::{PollPauses, millis},
    monitor::SourceMonitor,
    poll::Poller,
    proxy::pop_error,
    route_watcher::RouteWatcher,
    source::{DeliveryOrder, Source},
};
use crate::{
    offsets::{OffsetResults, Offsets, readable_queues},
    operation,
    protocol::pop::{PopRequest, StartPosition},
    queue::MessageQueue,
};

/// Asks all brokers of the topic until each has a position for the group.
pub(super) async fn start(poller: &Poller, offsets: Offsets) -> Result<(), ReceiveError> {
    // Not the monitor of the consumer, whose sources may wait for room in the buffer.
    let monitor = poller.monitor.fork();
    let mut watcher = RouteWatcher::new(&poller.settler.routes, &monitor);
    let (mut asked, mut tasks) = (HashSet::new(), JoinSet::new());
    let ask_all = async {
        loop {
            let route = watcher.try_next().await?;
            for Source { broker, .. } in Source::all(&route, DeliveryOrder::Any) {
                if asked.insert(Arc::clone(&broker)) {
                    let mut queues = readable_queues(&poller.settler.topic, &route);
                    queues.retain(|queue| queue.broker() == &*broker);
                    let source = monitor.source(&broker);
                    tasks.spawn(
                        BrokerStart { poller: poller.clone(), offsets: offsets.clone(), source, queues }
                            .run(),
                    );
                }
            }
        }
    };
    tokio::select! {
        failed = ask_all => failed,
        ready = monitor.ready() => ready,
    }
}

struct BrokerStart {
    poller: Poller,
    offsets: Offsets,
    source: SourceMonitor,
    queues: Vec<MessageQueue>,
}

impl BrokerStart {
    /// The monitor waits for the source until it is dropped at the end.
    async fn run(self) {
        let mut pauses = PollPauses::new();
        while let Err(error) = self.attempt().await {
            self.source.failed(error);
            self.poller.settler.routes.request_refresh(&self.poller.settler.topic);
            sleep(pauses.next()).await;
        }
    }

    async fn attempt(&self) -> Result<(), ReceiveError> {
        let start = self.poller.monitor.start_position(self.poller.settings.start);
        self.pop_nothing(start).await?;
        if start == StartPosition::Latest {
            self.commit_missing().await?;
        }
        Ok(())
    }

    /// Requests zero messages. The broker checks permissions and filter, and stores an offset for each queue without one.
    async fn pop_nothing(&self, start: StartPosition) -> Result<(), ReceiveError> {
        let (Poller { settler, settings, .. }, broker) = (&self.poller, &self.source.broker);
        let peer = settler.routes.master(&settler.topic, broker);
        let peer = peer.ok_or_else(|| ReceiveError::NoMaster { broker: Arc::clone(broker) })?;
        let (expression_type, expression) = settings.filter.expression();
        let request = PopRequest {
            group: Cow::Borrowed(&settler.acks.group),
            topic: Cow::Borrowed(&settler.acks.topic),
            queue_id: PopRequest::ALL_QUEUES,
            max_messages: 0,
            invisible_ms: millis(settings.invisible_time),
            poll_ms: 0,
            born_ms: 0,
            start,
            expression,
            expression_type: expression_type.into(),
            order: false,
            attempt_id: Cow::Borrowed(""),
            broker: Cow::Borrowed(broker),
        };
        let deadline = RequestDeadline::after(REQUEST_TIMEOUT);
        match operation::call(&settler.transport, &peer, &request, Bytes::new(), deadline).await {
            Ok(_) => Ok(()),
            Err(error) => Err(pop_error(settler, &self.source, &peer, error).await),
        }
    }

    /// Commits the end of the queues that still have no offset, as at a broker with `popConsumerKVServiceEnable`.
    async fn commit_missing(&self) -> Result<(), ReceiveError> {
        let group = &self.poller.settler.group;
        // The ends are read first. So they precede all messages that are sent after the start of another consumer of the group.
        let ends = complete(self.offsets.latest(self.queues.clone()).await)?;
        let committed = complete(self.offsets.committed(group, self.queues.clone()).await)?;
        let missing: Vec<_> = ends
            .into_iter()
            .zip(committed)
            .filter_map(|(end, (_, offset))| offset.is_none().then_some(end))
            .collect();
        complete(self.offsets.commit(group, missing).await).map(drop)
    }
}

fn complete<T>(results: OffsetResults<T>) -> Result<Vec<(MessageQueue, T)>, ReceiveError> {
    let value = |(queue, result)| match result {
        Ok(value) => Ok((queue, value)),
        Err(error) => Err(ReceiveError::Position { queue, error }),
    };
    results.into_iter().map(value).collect()
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
