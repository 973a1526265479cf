//! Fixing where a group begins at each broker, without receiving a message.

use std::{collections::HashSet, sync::Arc};

use tokio::{task::JoinSet, time::sleep};

use super::{
    group_start::{GroupAtBroker, REQUEST_TIMEOUT},
    poll::Poller,
    proxy::pop_error,
    source::{DeliveryOrder, Source},
};
use crate::consumer::{
    error::ReceiveError, long_poll::POLL_PAUSES, monitor::SourceMonitor, route_watcher::RouteWatcher,
};

/// Asks all brokers of the topic until each has a position for the group.
pub(super) async fn start(poller: &Poller) -> Result<(), ReceiveError> {
    poller.settings.group_start.begin();
    // Not the monitor of the consumer, whose sources may wait for room in the buffer.
    let monitor = poller.monitor.fork();
    let mut watcher = RouteWatcher::new(&poller.settler.routes, &monitor);
    let (mut asked, mut tasks) = (HashSet::new(), JoinSet::new());
    let ask_all = async {
        loop {
            let route = watcher.try_next().await?;
            for Source { broker, .. } in Source::all(&route, DeliveryOrder::Any) {
                if asked.insert(Arc::clone(&broker)) {
                    let source = monitor.source(&broker);
                    tasks.spawn(BrokerStart { poller: poller.clone(), source }.run());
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
    source: SourceMonitor,
}

impl BrokerStart {
    /// The monitor waits for the source until it is dropped at the end.
    async fn run(self) {
        let mut pauses = POLL_PAUSES;
        while let Err(error) = self.attempt().await {
            self.source.failed(error);
            self.poller.settler.routes.request_refresh(&self.poller.settler.topic);
            sleep(pauses.next()).await;
        }
    }

    async fn attempt(&self) -> Result<(), ReceiveError> {
        let (Poller { settler, settings, .. }, broker) = (&self.poller, &self.source.broker);
        let peer = settler.routes.master(&settler.topic, broker);
        let peer = peer.ok_or_else(|| ReceiveError::NoMaster { broker: Arc::clone(broker) })?;
        let at = GroupAtBroker { settler, broker, peer: &peer, connect_within: REQUEST_TIMEOUT };
        let accepted =
            async { at.pop_nothing(self.poller.start_position(at).await?, &settings.common.filter).await };
        match accepted.await {
            Ok(()) => Ok(()),
            Err(error) => Err(pop_error(settler, &self.source, &peer, error).await),
        }
    }
}
