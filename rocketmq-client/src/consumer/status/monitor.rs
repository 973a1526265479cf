//! Tracks which of a consumer's name servers and brokers are working. The consumer's log lines, status and
//! readiness are derived from this state.
//!
//! A consumer has one [`Monitor`] per topic. A *source* is a task that sends requests to one broker, and
//! reports to its [`SourceMonitor`]. Dropping that monitor removes the source. All monitors write to the same
//! state in the [`ConsumerMonitor`].
//!
//! A consumer is *ready* when each required topic has a route whose brokers allow reading, and each source
//! has its position, is refused by its broker, or is idle. The start waits for that in [`Monitor::ready`].
//!
//! A refusal by all brokers is passed to the receivers, which ends a run. A consumer that brokers have served
//! before first waits [`MAX_REFUSAL`], because credentials rarely change on both sides at the same moment.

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

use super::snapshot::{BrokerStatus, ConsumerState, ConsumerStatus};
use crate::{
    cluster::routes::{RouteError, RouteErrorKind},
    consumer::error::ReceiveError,
    error::operation::OperationError,
    message::queue::MessageQueue,
    observe::{
        load::{Bottleneck, SharedLoad},
        log::FailureLogger,
    },
    protocol::{code, route::TopicRoute},
    runtime::sync::Mutex,
};

/// Records the outcome of the lookups and requests for one topic of a consumer. The status and the readiness
/// are those of the whole consumer. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Monitor {
    pub(crate) settings: Arc<MonitorSettings>,
    consumer: ConsumerMonitor,
    /// The index of the topic in [`MonitorState::topics`].
    topic: usize,
    route_history: Arc<Mutex<RouteHistory>>,
    /// Each broker's number of read queues, from the last route that listed the broker.
    read_queues: Arc<Mutex<BTreeMap<String, u32>>>,
}

/// The state shared by all of a consumer's topic monitors.
#[derive(Clone, Debug)]
pub(crate) struct ConsumerMonitor {
    state: watch::Sender<MonitorState>,
    /// Only moves forward, so that a source which is added later does not undo the start.
    progress: Arc<Mutex<ConsumerState>>,
    load: SharedLoad,
    run_error: Arc<RunError>,
}

/// The error that ended the last run, until the application receives again.
#[derive(Debug, Default)]
struct RunError {
    error: Mutex<Option<ReceiveError>>,
    /// Saves each receive the lock. It is only changed under that lock.
    is_set: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct MonitorSettings {
    pub(crate) log: FailureLogger,
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
    /// The queues that the application has chosen. `None` for all queues of the topic.
    pub(crate) queues: Option<Vec<MessageQueue>>,
    pub(crate) wait_for_topic: bool,
    /// Whether the consumer is ready without this topic.
    pub(crate) is_optional: bool,
}

/// How a consumer obtained its topic's first route. Later variants override earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RouteHistory {
    /// No lookup has failed before.
    Found,
    /// An earlier lookup failed, and not because the consumer was waiting for the topic's creation.
    Delayed,
    /// The consumer has waited for the topic to be created.
    Created,
}

#[derive(Debug, Default)]
struct MonitorState {
    topics: Vec<TopicState>,
    sources: BTreeMap<u64, SourceState>,
    /// Whether a broker has ever accepted the consumer's requests, so that its settings were right once.
    was_served: bool,
    /// Since when all brokers have refused the consumer.
    refused_since: Option<Instant>,
}

#[derive(Debug)]
struct TopicState {
    settings: Arc<MonitorSettings>,
    /// Whether the sources of a route were added. Until then, a lack of sources does not mean readiness.
    has_route: bool,
    route_error: Option<RouteError>,
    /// The brokers in the route, and whether the topic can be read there.
    listed: BTreeMap<Arc<str>, bool>,
}

#[derive(Debug)]
struct SourceState {
    broker: Arc<str>,
    /// Set once the start of the consumer need not wait for this source: its position is fixed, or its topic
    /// is optional.
    is_positioned: bool,
    /// Whether no response is expected: the source is paused or has stopped sending requests, or its broker
    /// has left.
    is_idle: bool,
    responded: Option<Instant>,
    error: Option<ReceiveError>,
}

/// The entry of one task that requests messages from a broker. Its drop removes the entry.
#[derive(Debug)]
pub(crate) struct SourceMonitor {
    monitor: Monitor,
    id: u64,
    pub(crate) broker: Arc<str>,
}

impl ConsumerMonitor {
    /// Adds a topic.
    pub(crate) fn topic(&self, settings: MonitorSettings) -> Monitor {
        let settings = Arc::new(settings);
        let route_history = Arc::new(Mutex::new(RouteHistory::Found));
        Monitor {
            topic: self.add(&settings),
            settings,
            consumer: self.clone(),
            route_history,
            read_queues: Arc::default(),
        }
    }

    /// Adds the state of a topic, and returns its index.
    fn add(&self, settings: &Arc<MonitorSettings>) -> usize {
        let topic = TopicState {
            settings: Arc::clone(settings),
            has_route: false,
            route_error: None,
            listed: BTreeMap::new(),
        };
        self.state.send_modify(|state| state.topics.push(topic));
        self.state.borrow().topics.len() - 1
    }

    /// Moves the consumer to the state `to`, unless it is further already. Returns its state.
    fn advance(&self, to: ConsumerState) -> ConsumerState {
        let mut progress = self.progress.lock();
        *progress = to.max(*progress);
        *progress
    }
}

impl Monitor {
    /// The monitor of a consumer without topics yet.
    pub(crate) fn consumer() -> ConsumerMonitor {
        ConsumerMonitor {
            state: watch::Sender::default(),
            progress: Arc::new(Mutex::new(ConsumerState::NotStarted)),
            load: SharedLoad::default(),
            run_error: Arc::default(),
        }
    }

    /// A monitor of the same consumer and topic, without its route and its sources.
    pub(crate) fn fork(&self) -> Self {
        let consumer = ConsumerMonitor { state: watch::Sender::default(), ..self.consumer.clone() };
        Self { topic: consumer.add(&self.settings), consumer, ..self.clone() }
    }

    /// Records that the consumer has been started.
    pub(crate) fn begin(&self) {
        self.consumer.advance(ConsumerState::Starting);
    }

    /// Records that the start of the consumer is complete.
    pub(crate) fn started(&self) {
        self.consumer.advance(ConsumerState::Running);
    }

    pub(crate) fn route_history(&self) -> RouteHistory {
        *self.route_history.lock()
    }

    /// Adds a source at `broker`.
    pub(crate) fn source(&self, broker: &Arc<str>) -> SourceMonitor {
        let mut id = 0;
        self.consumer.state.send_modify(|state| {
            id = state.sources.keys().next_back().map_or(0, |last| last + 1);
            let broker = Arc::clone(broker);
            let is_positioned = self.settings.is_optional;
            state.sources.insert(
                id,
                SourceState { broker, is_positioned, is_idle: false, responded: None, error: None },
            );
        });
        SourceMonitor { monitor: self.clone(), id, broker: Arc::clone(broker) }
    }

    /// Records the brokers of `route`. Returns whether the topic can be read at each of these brokers.
    pub(crate) fn set_route(&self, route: &TopicRoute) -> bool {
        self.log_removed_queues(route);
        let mut listed = BTreeMap::<Arc<str>, bool>::new();
        for queues in &route.queue_datas {
            let name = queues.broker_name.as_str();
            if self.settings.queues.as_ref().is_none_or(|chosen| chosen.iter().any(|it| it.broker() == name))
            {
                *listed.entry(name.into()).or_default() |= queues.perm & TopicRoute::PERM_READ != 0;
            }
        }
        for (broker, error) in unreadable(&listed) {
            self.log(broker, &error);
        }
        let is_readable = unreadable(&listed).next().is_none();
        self.update(|topic| topic.listed = listed);
        is_readable
    }

    /// Warns about each read queue that a broker in `route` no longer has. A broker that is missing from the
    /// route may be restarting, so its queues are compared when it returns.
    fn log_removed_queues(&self, route: &TopicRoute) {
        let MonitorSettings { group, topic, queues: chosen, .. } = &*self.settings;
        let mut counts = BTreeMap::<&str, u32>::new();
        for queues in &route.queue_datas {
            // A route can list a broker more than once.
            let count = counts.entry(&queues.broker_name).or_default();
            *count = u32::try_from(queues.read_queue_nums).unwrap_or(0).max(*count);
        }
        for (broker, count) in counts {
            let before = self.read_queues.lock().insert(broker.to_owned(), count).unwrap_or(0);
            for queue in (count..before).map(|id| MessageQueue::new(Arc::clone(topic), broker, id)) {
                if chosen.as_ref().is_none_or(|chosen| chosen.contains(&queue)) {
                    tracing::warn!(
                        event = "queue_removed", %group, %queue,
                        "a queue was removed from the topic; its remaining messages will not be consumed"
                    );
                }
            }
        }
    }

    /// Records that each queue of the route has its source.
    pub(crate) fn sources_added(&self) {
        self.update(|topic| topic.has_route = true);
    }

    /// Records the result of the latest route lookup. Returns its error if that is permanent for this
    /// consumer.
    pub(crate) fn looked_up(&self, error: Option<RouteError>) -> Option<ReceiveError> {
        let MonitorSettings { log, group, topic, .. } = &*self.settings;
        let had_failed = self.consumer.state.borrow().topics[self.topic].route_error.is_some();
        match &error {
            Some(error) if log.is_due(&format!("{} {topic}", error.code_id())) => {
                tracing::warn!(
                    event = "consumer_route_unavailable", %group, %topic, %error,
                    "a consumer gets no route of its topic"
                );
            }
            None if had_failed => tracing::info!(%group, %topic, "a consumer has the route of its topic"),
            Some(_) | None => {}
        }
        self.update(|topic| topic.route_error = error);
        let state = self.consumer.state.borrow();
        let topic = &state.topics[self.topic];
        // Only failures before the first route count. A topic that is missing later must not look newly
        // created, since that moves a start from the latest message to the earliest.
        if topic.route_error.is_some() && topic.listed.is_empty() {
            let seen = if topic.is_awaited() { RouteHistory::Created } else { RouteHistory::Delayed };
            let mut history = self.route_history.lock();
            *history = (*history).max(seen);
        }
        topic.final_error()
    }

    fn update(&self, change: impl FnOnce(&mut TopicState)) {
        self.consumer.state.send_modify(|state| change(&mut state.topics[self.topic]));
    }

    /// Returns the consumer's status. First advances its state to `limit`, if `limit` is `Closed` or the
    /// consumer is ready.
    pub(crate) fn status(&self, limit: ConsumerState) -> ConsumerStatus {
        let state = self.consumer.state.borrow();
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
        for (name, error) in state.topics.iter().flat_map(|topic| unreadable(&topic.listed)) {
            brokers.entry(name).or_insert_with(|| new(name, None)).error = Some(error);
        }
        let is_started = state.is_ready() && state.final_error().is_none();
        // `advance` never goes back, so `NotStarted` leaves the state as it is.
        let reached =
            if is_started || limit == ConsumerState::Closed { limit } else { ConsumerState::NotStarted };
        ConsumerStatus {
            state: self.consumer.advance(reached),
            has_route: state.topics.iter().all(|topic| topic.has_route),
            route_error: state.topics.iter().find_map(|topic| topic.route_error.clone()),
            brokers: brokers.into_values().collect(),
            load: self.consumer.load.lock().clone(),
            run_error: self.consumer.run_error.error.lock().clone(),
        }
    }

    /// Logs that a run has ended with `error`. Unless `has_other_runs`, the consumer is then not ready until
    /// [`receiving`](Self::receiving).
    pub(crate) fn run_failed(&self, error: &ReceiveError, has_other_runs: bool) {
        let group = &self.settings.group;
        let topic =
            Vec::from_iter(self.consumer.state.borrow().required().map(|it| &*it.settings.topic)).join(",");
        let code_id = error.code_id();
        tracing::error!(
            event = "consumer_stopped", %group, %topic, code_id, %error,
            "a run has ended, and processes no more messages"
        );
        if !has_other_runs {
            self.consumer.run_error.set(Some(error.clone()));
        }
    }

    /// Records that the application has started a run or a receive.
    #[inline]
    pub(crate) fn receiving(&self) {
        if self.consumer.run_error.is_set.load(Relaxed) {
            self.consumer.run_error.set(None);
        }
    }

    pub(crate) const fn load(&self) -> &SharedLoad {
        &self.consumer.load
    }

    /// The brokers at which the last request of a source has failed.
    pub(super) fn failing_brokers(&self) -> BTreeSet<Arc<str>> {
        let state = self.consumer.state.borrow();
        state
            .active()
            .filter(|source| source.error.is_some())
            .map(|source| Arc::clone(&source.broker))
            .collect()
    }

    /// What keeps a queue from being read at the moment: a hook, or a server.
    pub(super) fn hindrance(&self) -> Option<Bottleneck> {
        let state = self.consumer.state.borrow();
        let errors = || state.active().filter_map(|source| source.error.as_ref());
        let is_unreadable =
            |topic: &TopicState| !topic.has_route || unreadable(&topic.listed).next().is_some();
        if errors().any(|error| matches!(error, ReceiveError::Hook { .. })) {
            Some(Bottleneck::Hook)
        } else if errors().next().is_some() || state.required().any(is_unreadable) {
            Some(Bottleneck::Broker)
        } else {
            None
        }
    }

    /// Waits until each source has its position, or is refused by its broker. Fails at once if the consumer
    /// cannot go on.
    ///
    /// Transient failures are returned only after [`START_TIMEOUT`]. Without a failure the wait needs no
    /// limit, because a request to an unresponsive peer eventually times out.
    pub(crate) async fn ready(&self) -> Result<(), ReceiveError> {
        let is_decided = |state: &MonitorState| state.is_ready() || state.final_error().is_some();
        let result = |state: &MonitorState| match state.final_error().or_else(|| state.obstacle()) {
            Some(error) => Err(error),
            None => Ok(()),
        };
        let mut changes = self.consumer.state.subscribe();
        // The result must come from the state that has ended the wait. Before a second read, another thread
        // could add a source, and the consumer would no longer be ready.
        if let Ok(Ok(state)) = timeout(START_TIMEOUT, changes.wait_for(is_decided)).await {
            return result(&state);
        }
        let state = changes.wait_for(|state| is_decided(state) || state.obstacle().is_some()).await;
        result(&state.expect("the monitor has the sender"))
    }

    /// Logs a failure at most once a minute: per broker if the broker is down, and per broker, group and
    /// topic if it refuses the consumer.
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
            ReceiveError::Hook { hook, .. } => {
                if log.is_due(&format!("{hook} {group} {topic}")) {
                    tracing::warn!(
                        event = "queue_blocked_by_hook", %group, %topic, %error,
                        "a queue waits for a function of the application"
                    );
                }
                return;
            }
            ReceiveError::Position { .. } | ReceiveError::NoMaster { .. } => log.is_due(broker),
            _ => log.is_due(&format!("{broker} {group} {topic}")),
        };
        if is_due {
            let broker = Excerpt::name(broker).into_cow();
            let permanent = error.is_permanent();
            tracing::warn!(
                event = "broker_not_delivering", broker = &*broker, %group, %topic, permanent, %error,
                "a broker delivers no messages at the moment"
            );
        }
    }
}

impl RunError {
    fn set(&self, error: Option<ReceiveError>) {
        let mut stored = self.error.lock();
        self.is_set.store(error.is_some(), Relaxed);
        *stored = error;
    }
}

impl MonitorState {
    fn active(&self) -> impl Iterator<Item = &SourceState> {
        self.sources.values().filter(|source| !source.is_idle)
    }

    fn required(&self) -> impl Iterator<Item = &TopicState> {
        self.topics.iter().filter(|topic| !topic.settings.is_optional)
    }

    /// Returns the permanent error that keeps the consumer from continuing, if any.
    fn final_error(&self) -> Option<ReceiveError> {
        for source in self.active() {
            let Some(error) = &source.error else { continue };
            // The refusal of one broker is not final while another broker may serve the consumer.
            if error.is_permanent() && (!error.is_refusal() || self.is_refused_by_all()) {
                return Some(error.clone());
            }
        }
        self.required().find_map(TopicState::final_error)
    }

    /// Records that a broker has refused the consumer. Returns whether the receivers must be told.
    fn record_refusal(&mut self, now: Instant) -> bool {
        if !self.is_refused_by_all() {
            // The consumer continues as long as another broker serves it.
            return false;
        }
        let since = *self.refused_since.get_or_insert(now);
        !self.was_served || now - since >= MAX_REFUSAL
    }

    /// Whether each readable broker of each required topic refuses the consumer.
    fn is_refused_by_all(&self) -> bool {
        let refusing: BTreeSet<_> =
            self.active().filter(|source| source.is_refused()).map(|source| &source.broker).collect();
        let all_refuse = |topic: &TopicState| {
            topic.listed.iter().all(|(broker, is_readable)| !is_readable || refusing.contains(broker))
        };
        self.required().all(|topic| {
            // A refusal can arrive before the first lookup of another topic has ended. The route of that
            // topic may have further brokers.
            let is_looked_up = topic.has_route || topic.route_error.is_some() || !topic.listed.is_empty();
            is_looked_up && all_refuse(topic)
        })
    }

    /// The sources that the start of the consumer still waits for.
    fn awaited_sources(&self) -> impl Iterator<Item = &SourceState> {
        self.active().filter(|source| !source.is_positioned && !source.is_refused())
    }

    fn is_ready(&self) -> bool {
        self.required().all(|topic| topic.has_route && unreadable(&topic.listed).next().is_none())
            && self.awaited_sources().next().is_none()
    }

    /// A failure that keeps the consumer from being ready. `None` also if the consumer only waits for
    /// responses.
    fn obstacle(&self) -> Option<ReceiveError> {
        if self.is_ready() {
            return None;
        }
        let route_error = |topic: &TopicState| topic.route_error.clone().map(ReceiveError::Route);
        if let Some(error) = self.required().filter(|topic| !topic.has_route).find_map(route_error) {
            return Some(error);
        }
        if let Some(error) = self.awaited_sources().find_map(|source| source.error.clone()) {
            return Some(error);
        }
        if let Some((_, error)) = self.required().find_map(|topic| unreadable(&topic.listed).next()) {
            return Some(error);
        }
        // Sources do not report that they lack a route.
        self.required().find_map(route_error)
    }
}

impl TopicState {
    /// Whether the topic does not exist, and the application has chosen to wait for its creation.
    fn is_awaited(&self) -> bool {
        self.settings.wait_for_topic
            && self.route_error.as_ref().is_some_and(|error| error.kind() == RouteErrorKind::TopicNotFound)
    }

    /// The error of the last lookup, if the consumer cannot go on after that error.
    fn final_error(&self) -> Option<ReceiveError> {
        let error = self.route_error.as_ref()?;
        if self.has_route {
            // A topic that had a route may only be missing because a name server has restarted.
            return None;
        }
        if !error.is_permanent() || self.is_awaited() {
            return None;
        }
        Some(ReceiveError::Route(error.clone()))
    }
}

impl SourceState {
    fn is_refused(&self) -> bool {
        self.error.as_ref().is_some_and(ReceiveError::is_refusal)
    }
}

/// The listed brokers at which the topic cannot be read, each with its error.
fn unreadable(listed: &BTreeMap<Arc<str>, bool>) -> impl Iterator<Item = (&Arc<str>, ReceiveError)> {
    let brokers = listed.iter().filter(|(_, is_readable)| !**is_readable);
    brokers.map(|(broker, _)| (broker, ReceiveError::NotReadable { broker: Arc::clone(broker) }))
}

impl SourceMonitor {
    /// Records that the position of the source is fixed.
    pub(crate) fn positioned(&self) {
        self.update(|source| !std::mem::replace(&mut source.is_positioned, true));
    }

    /// Records that the broker has delivered messages, or responded that it has none. Returns whether this
    /// ends a refusal by all brokers.
    pub(crate) fn responded(&self) -> bool {
        // The retry topic has no filter, so it is served even if the application's subscriptions are wrong.
        self.record_response(!self.monitor.settings.is_optional)
    }

    /// Like [`responded`](Self::responded), for a member list. A broker that lists the group's members may
    /// still refuse its first request for messages.
    pub(crate) fn listed(&self) -> bool {
        self.record_response(false)
    }

    fn record_response(&self, is_served: bool) -> bool {
        let mut ends_refusal = false;
        let had_failed = self.monitor.consumer.state.send_if_modified(|state| {
            let Some(source) = state.sources.get_mut(&self.id) else { return false };
            source.responded = Some(Instant::now());
            source.is_idle = false;
            let had_failed = source.error.take().is_some();
            state.was_served |= is_served;
            if state.refused_since.is_some() && !state.is_refused_by_all() {
                state.refused_since = None;
                ends_refusal = true;
            }
            had_failed
        });
        let is_failing = |source: &SourceState| source.broker == self.broker && source.error.is_some();
        // A broker can have many sources, and has recovered only when none of them fails.
        if had_failed && !self.monitor.consumer.state.borrow().active().any(is_failing) {
            let MonitorSettings { group, topic, .. } = &*self.monitor.settings;
            let broker = Excerpt::name(&self.broker);
            tracing::info!(%broker, %group, %topic, "a broker delivers messages again");
        }
        ends_refusal
    }

    /// Records that another member holds the queue's lock. This is not a failure, and says nothing about the
    /// queue's messages.
    pub(crate) fn locked_out(&self) {
        // `responded` stays as it is, or the status would show the locked queue as empty.
        self.update(|source| source.error.take().is_some());
        self.positioned();
    }

    /// Records and logs a failure. Returns whether it keeps the whole consumer from continuing.
    pub(crate) fn failed(&self, error: ReceiveError) -> bool {
        self.monitor.log(&self.broker, &error);
        let mut is_final = error.is_permanent();
        let is_refusal = error.is_refusal();
        self.monitor.consumer.state.send_modify(|state| {
            if let Some(source) = state.sources.get_mut(&self.id) {
                source.error = Some(error);
                source.is_idle = false;
                // A member without queues only ever asks for the member list.
                state.was_served |= is_refusal && source.responded.is_some();
            }
            if is_final && is_refusal {
                is_final = state.record_refusal(Instant::now());
            }
        });
        is_final
    }

    /// Records that the broker's address has been missing from the route for `absence`.
    pub(crate) fn absent(&self, absence: Duration) {
        let Monitor { settings, consumer, topic, .. } = &self.monitor;
        let is_expected = settings.queues.is_some()
            || consumer.state.borrow().topics[*topic].listed.contains_key(&self.broker);
        if is_expected || absence < MAX_ABSENCE {
            // The broker may be restarting, or getting a new master.
            self.failed(ReceiveError::NoMaster { broker: Arc::clone(&self.broker) });
        } else {
            // The broker has left the topic, and must not count as failing for ever.
            self.rest();
        }
    }

    /// Marks the source as idle until its next response or failure.
    pub(crate) fn rest(&self) {
        self.update(|source| !std::mem::replace(&mut source.is_idle, true));
    }

    /// Waits for `resumed`, and marks the source as idle in the meantime.
    pub(crate) async fn paused_until<T>(&self, resumed: impl Future<Output = T>) -> T {
        let mut resumed = pin!(resumed);
        // A source that is not paused must not be idle even briefly: a start on another thread could find the
        // consumer ready before this source has its position.
        tokio::select! {
            biased;
            output = &mut resumed => return output,
            () = std::future::ready(()) => {}
        }
        self.rest();
        let output = resumed.await;
        self.update(|source| std::mem::take(&mut source.is_idle));
        output
    }

    /// The poll time of the next request. After a failure that time is zero, so that the recovery is known at
    /// once.
    pub(crate) fn poll_time(&self, usual: Duration) -> Duration {
        if self.monitor.consumer.state.borrow().sources[&self.id].error.is_some() {
            Duration::ZERO
        } else {
            usual
        }
    }

    /// Changes the entry. If `change` returns true, so does this method, and the readiness is checked again.
    fn update(&self, change: impl FnOnce(&mut SourceState) -> bool) -> bool {
        self.monitor.consumer.state.send_if_modified(|state| match state.sources.get_mut(&self.id) {
            Some(source) => change(source),
            None => false,
        })
    }
}

impl Drop for SourceMonitor {
    fn drop(&mut self) {
        self.monitor.consumer.state.send_modify(|state| drop(state.sources.remove(&self.id)));
    }
}

/// How long a consumer actively looks for a broker that has left the route. If the broker returns later, the
/// next regular lookup finds it.
pub(crate) const MAX_ABSENCE: Duration = Duration::from_secs(60);
/// How long a consumer that was served before treats a refusal by all brokers as an outage.
const MAX_REFUSAL: Duration = Duration::from_secs(60);
/// How long `start` tolerates transient failures. After this time it fails on any failure, but never merely
/// because servers are slow.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(10);
