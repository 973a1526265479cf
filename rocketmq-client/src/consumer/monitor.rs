//! The record of which peers of a consumer can be asked. The log, the status and the readiness of the consumer come from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::{Excerpt, TransportErrorKind};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{
    error::ReceiveError,
    status::{BrokerStatus, ConsumerStatus},
};
use crate::{
    cluster::routes::{RouteError, RouteErrorKind},
    error::operation::OperationError,
    observe::log::FailureLogger,
    protocol::{code, consume::pop::StartPosition, route::TopicRoute},
};

/// Records the outcome of the lookups and requests of one consumer. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Monitor {
    pub(super) settings: Arc<MonitorSettings>,
    state: watch::Sender<MonitorState>,
    /// Whether the consumer has waited for its topic to be created. It synchronises no other memory.
    is_new_topic: Arc<AtomicBool>,
}

#[derive(Debug)]
pub(super) struct MonitorSettings {
    pub(super) log: FailureLogger,
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    /// The brokers that the application has chosen. `None` for all of the topic.
    pub(super) brokers: Option<BTreeSet<Arc<str>>>,
    pub(super) wait_for_topic: bool,
}

#[derive(Debug, Default)]
struct MonitorState {
    /// Whether the sources of a route were added.
    has_route: bool,
    route_error: Option<RouteError>,
    /// The brokers in the route, and whether the topic can be read there.
    listed: BTreeMap<Arc<str>, bool>,
    sources: BTreeMap<u64, SourceState>,
}

#[derive(Debug)]
struct SourceState {
    broker: Arc<str>,
    /// Whether it is fixed where the source begins.
    is_positioned: bool,
    /// Whether nothing is expected of the source: it is paused, or its broker has left.
    is_idle: bool,
    responded: Option<Instant>,
    error: Option<ReceiveError>,
}

/// The entry of one task that requests messages from a broker. Its drop removes the entry.
#[derive(Debug)]
pub(super) struct SourceMonitor {
    monitor: Monitor,
    id: u64,
    pub(super) broker: Arc<str>,
}

impl Monitor {
    pub(super) fn new(settings: MonitorSettings) -> Self {
        Self { settings: Arc::new(settings), state: watch::Sender::default(), is_new_topic: Arc::default() }
    }

    /// A monitor of the same consumer, without its route and its sources.
    pub(super) fn fork(&self) -> Self {
        Self { state: watch::Sender::default(), ..self.clone() }
    }

    /// Where a new group begins. All messages of a topic that the consumer has waited for were sent after its start.
    pub(super) fn start_position(&self, chosen: StartPosition) -> StartPosition {
        if self.is_new_topic.load(Relaxed) { StartPosition::Earliest } else { chosen }
    }

    /// Adds a source at `broker`.
    pub(super) fn source(&self, broker: &Arc<str>) -> SourceMonitor {
        let mut id = 0;
        self.state.send_modify(|state| {
            id = state.sources.last_key_value().map_or(0, |(last, _)| last + 1);
            let broker = Arc::clone(broker);
            let new =
                SourceState { broker, is_positioned: false, is_idle: false, responded: None, error: None };
            state.sources.insert(id, new);
        });
        SourceMonitor { monitor: self.clone(), id, broker: Arc::clone(broker) }
    }

    /// Records the brokers of `route`. Returns whether the topic can be read at all of them.
    pub(super) fn set_route(&self, route: &TopicRoute) -> bool {
        let mut listed = BTreeMap::<Arc<str>, bool>::new();
        for queues in &route.queue_datas {
            let name = queues.broker_name.as_str();
            if self.settings.brokers.as_ref().is_none_or(|chosen| chosen.contains(name)) {
                *listed.entry(name.into()).or_default() |= queues.perm & TopicRoute::PERM_READ != 0;
            }
        }
        for (broker, error) in unreadable(&listed) {
            self.log(broker, &error);
        }
        let is_readable = unreadable(&listed).next().is_none();
        self.state.send_modify(|state| state.listed = listed);
        is_readable
    }

    /// Records that each queue of the route has its source.
    pub(super) fn sources_added(&self) {
        self.state.send_modify(|state| state.has_route = true);
    }

    /// Records how the last lookup has ended. Returns its error if the consumer does not wait for that to pass.
    pub(super) fn looked_up(&self, error: Option<RouteError>) -> Option<ReceiveError> {
        let MonitorSettings { log, group, topic, .. } = &*self.settings;
        let had_failed = self.state.borrow().route_error.is_some();
        match &error {
            Some(error) if log.is_due(&format!("{} {topic}", error.code_id())) => {
                tracing::warn!(%group, %topic, %error, "a consumer gets no route of its topic");
            }
            None if had_failed => tracing::info!(%group, %topic, "a consumer has the route of its topic"),
            Some(_) | None => {}
        }
        self.state.send_modify(|state| state.route_error = error);
        self.final_route_error(&self.state.borrow())
    }

    /// A topic that had a route may only be missing because a name server has restarted.
    fn final_route_error(&self, state: &MonitorState) -> Option<ReceiveError> {
        let error = state.route_error.as_ref().filter(|error| !state.has_route && error.is_permanent())?;
        let is_awaited = self.settings.wait_for_topic && error.kind() == RouteErrorKind::TopicNotFound;
        self.is_new_topic.fetch_or(is_awaited, Relaxed);
        (!is_awaited).then(|| ReceiveError::Route(error.clone()))
    }

    pub(super) fn status(&self) -> ConsumerStatus {
        let state = self.state.borrow();
        let new = |name: &Arc<str>, since_response| BrokerStatus {
            name: Arc::clone(name),
            since_response,
            error: None,
        };
        let mut brokers = BTreeMap::new();
        for source in state.active() {
            let since = source.responded.map(|responded| responded.elapsed());
            let broker = brokers.entry(&source.broker).or_insert_with(|| new(&source.broker, since));
            broker.merge(since, source.error.as_ref());
        }
        for (name, error) in unreadable(&state.listed) {
            brokers.entry(name).or_insert_with(|| new(name, None)).error = Some(error);
        }
        let brokers = brokers.into_values().collect();
        ConsumerStatus { has_route: state.has_route, route_error: state.route_error.clone(), brokers }
    }

    /// Waits until each source has its position. Fails at once with a permanent error, and after [`START_TIMEOUT`] with what is in the way.
    pub(super) async fn ready(&self) -> Result<(), ReceiveError> {
        let final_error = |state: &MonitorState| {
            let mut errors = state.active().filter_map(|source| source.error.as_ref());
            errors.find(|error| error.is_permanent()).cloned().or_else(|| self.final_route_error(state))
        };
        let is_decided =
            |state: &MonitorState| self.obstacle(state).is_none() || final_error(state).is_some();
        let mut changes = self.state.subscribe();
        // The state that has ended the wait counts: another thread may add a source right after it.
        let decided = timeout(START_TIMEOUT, changes.wait_for(is_decided)).await;
        let state = decided.ok().and_then(Result::ok).unwrap_or_else(|| self.state.borrow());
        final_error(&state).or_else(|| self.obstacle(&state)).map_or(Ok(()), Err)
    }

    /// Why the consumer is not ready, as the error for the end of [`START_TIMEOUT`].
    fn obstacle(&self, state: &MonitorState) -> Option<ReceiveError> {
        if !state.has_route {
            let silent =
                || RouteError::new(RouteErrorKind::Unavailable, self.settings.topic.clone(), Vec::new());
            return Some(ReceiveError::Route(state.route_error.clone().unwrap_or_else(silent)));
        }
        let Some(source) = state.active().find(|source| !source.is_positioned) else {
            return unreadable(&state.listed).next().map(|(_, error)| error);
        };
        let silent = || ReceiveError::at(&source.broker, OperationError::Silent { elapsed: START_TIMEOUT });
        Some(source.error.clone().unwrap_or_else(silent))
    }

    /// Writes a line a minute for a broker that is down. One that refuses gets a line for each group and topic.
    fn log(&self, broker: &str, error: &ReceiveError) {
        let MonitorSettings { log, group, topic, .. } = &*self.settings;
        let is_due = match error {
            ReceiveError::Unavailable { error: OperationError::Transport(failed), .. } => {
                if !matches!(failed.kind(), TransportErrorKind::Closed) && log.is_due(broker) {
                    log.record_request(failed);
                }
                return;
            }
            ReceiveError::Unavailable { error: OperationError::Answer { code, .. }, .. }
                if *code != code::NO_PERMISSION =>
            {
                log.is_due(broker)
            }
            ReceiveError::Position { .. } | ReceiveError::NoMaster { .. } => log.is_due(broker),
            _ => log.is_due(&format!("{broker} {group} {topic}")),
        };
        if is_due {
            let (broker, permanent) = (Excerpt::name(broker).into_cow(), error.is_permanent());
            tracing::warn!(broker = &*broker, %group, %topic, permanent, %error, "a broker delivers no messages at the moment");
        }
    }
}

impl MonitorState {
    fn active(&self) -> impl Iterator<Item = &SourceState> {
        self.sources.values().filter(|source| !source.is_idle)
    }
}

fn unreadable(listed: &BTreeMap<Arc<str>, bool>) -> impl Iterator<Item = (&Arc<str>, ReceiveError)> {
    let brokers = listed.iter().filter(|(_, is_readable)| !**is_readable);
    brokers.map(|(broker, _)| (broker, ReceiveError::NotReadable { broker: Arc::clone(broker) }))
}

impl SourceMonitor {
    /// Records that it is fixed where the source begins.
    pub(super) fn positioned(&self) {
        self.update(|source| !std::mem::replace(&mut source.is_positioned, true));
    }

    /// Records that the broker has delivered messages, or responded that it has none.
    pub(super) fn responded(&self) {
        let had_failed = self.update(|source| {
            (source.responded, source.is_idle) = (Some(Instant::now()), false);
            source.error.take().is_some()
        });
        let is_failing = |source: &SourceState| source.broker == self.broker && source.error.is_some();
        if had_failed && !self.monitor.state.borrow().active().any(is_failing) {
            let (MonitorSettings { group, topic, .. }, broker) =
                (&*self.monitor.settings, Excerpt::name(&self.broker));
            tracing::info!(%broker, %group, %topic, "a broker delivers messages again");
        }
    }

    /// Records that another member has the lock of the queue. That is no failure, and says nothing about its messages.
    pub(super) fn locked_out(&self) {
        self.update(|source| source.error.take().is_some());
        self.positioned();
    }

    /// Records and logs a failure.
    pub(super) fn failed(&self, error: ReceiveError) {
        self.monitor.log(&self.broker, &error);
        self.update(|source| {
            (source.error, source.is_idle) = (Some(error), false);
            true
        });
    }

    /// Records that the route has had no address of the broker for the time `absence`.
    pub(super) fn absent(&self, absence: Duration) {
        let Monitor { settings, state, .. } = &self.monitor;
        let is_expected = settings.brokers.is_some() || state.borrow().listed.contains_key(&self.broker);
        if is_expected || absence < MAX_ABSENCE {
            self.failed(ReceiveError::NoMaster { broker: Arc::clone(&self.broker) });
        } else {
            self.update(|source| !std::mem::replace(&mut source.is_idle, true));
        }
    }

    /// Waits for `resumed`. Meanwhile nothing is expected of the source.
    pub(super) async fn paused_until<T>(&self, resumed: impl Future<Output = T>) -> T {
        let mut resumed = pin!(resumed);
        tokio::select! {
            biased;
            output = &mut resumed => return output,
            () = std::future::ready(()) => {}
        }
        self.update(|source| !std::mem::replace(&mut source.is_idle, true));
        let output = resumed.await;
        self.update(|source| std::mem::take(&mut source.is_idle));
        output
    }

    /// The poll time of the next request. After a failure it is zero, so that the recovery is known at once.
    pub(super) fn poll_time(&self, usual: Duration) -> Duration {
        if self.monitor.state.borrow().sources[&self.id].error.is_some() { Duration::ZERO } else { usual }
    }

    /// Changes the entry. If `change` returns true, so does this method, and the readiness is checked again.
    fn update(&self, change: impl FnOnce(&mut SourceState) -> bool) -> bool {
        self.monitor.state.send_if_modified(|state| state.sources.get_mut(&self.id).is_some_and(change))
    }
}

impl Drop for SourceMonitor {
    fn drop(&mut self) {
        self.monitor.state.send_modify(|state| drop(state.sources.remove(&self.id)));
    }
}

/// How long a broker that is not in the route any more is looked for. After that, it is found with the next regular lookup.
pub(super) const MAX_ABSENCE: Duration = Duration::from_secs(60);
/// How long the start of a consumer waits for failures to pass.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(10);
