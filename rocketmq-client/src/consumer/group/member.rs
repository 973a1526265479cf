//! What the handles and the tasks of a group consumer share.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::Ordering::Relaxed},
    time::Duration,
};

use rocketmq_transport::{Excerpt, Peer};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    builder::GroupConsumerBuilder,
    offset_file::OffsetFile,
    owned_queue::{OwnedQueue, Turns},
    report::GroupShutdownReport,
    settings::GroupSettings,
    topic::GroupTopic,
};
use crate::{
    address::identity::member_id,
    consumer::{
        fetch::{fetcher::Fetcher, moment::Moment, pulled::Pulled},
        handler::report::Counters,
        window::Window,
    },
    core::ClientCore,
    error::build::BuildError,
    message::queue::MessageQueue,
};

/// A member of a consumer group. It keeps the client alive. The tasks that hold it end once it is closed.
pub(super) struct Member {
    pub(super) client: Arc<ClientCore>,
    pub(super) id: String,
    pub(super) group: Arc<str>,
    pub(super) settings: Arc<GroupSettings>,
    /// At least one. The retry topic is the last one.
    pub(super) topics: Vec<Arc<GroupTopic>>,
    pub(super) file: Option<Arc<OffsetFile>>,
    /// It only counts the messages, which are kept by their queues.
    pub(super) window: Arc<Window<Pulled>>,
    pub(super) turns: Arc<Turns>,
    pub(super) counters: Counters,
    pub(super) handlers: TaskTracker,
    /// Has the task that all others belong to.
    pub(super) running: TaskTracker,
    /// Whether each topic of the application has been divided.
    pub(super) is_divided: watch::Sender<bool>,
    pub(super) closing: CancellationToken,
    /// When the handlers of a closed member are stopped.
    pub(super) stop_at: watch::Sender<Option<Instant>>,
    /// Notifies all waiters when queues were released.
    pub(super) released: Notify,
    began: OnceLock<(Moment, Instant)>,
    state: Mutex<MemberState>,
}

#[derive(Default)]
pub(super) struct MemberState {
    pub(super) owned: BTreeMap<MessageQueue, Arc<OwnedQueue>>,
    /// Whether queues are paused, and the exceptions.
    paused: (bool, BTreeSet<MessageQueue>),
    /// Notified when the server says that the members have changed.
    pub(super) notices: HashMap<Peer, Arc<Notify>>,
    /// The other members that hand queues over, and since when each is no longer listed.
    pub(super) siblings: HashMap<String, Option<Instant>>,
    /// What the tasks add to the report.
    pub(super) report: GroupShutdownReport,
}

impl Member {
    pub(super) fn new(builder: GroupConsumerBuilder) -> Result<Self, BuildError> {
        let topics = builder.checked_topics()?;
        let GroupConsumerBuilder { client, common, settings, .. } = builder;
        let open =
            |path| OffsetFile::open(path, client.routes.namespace().qualify(&common.group).into_owned());
        let file = settings.broadcast.as_deref().map(open).transpose()?.map(Arc::new);
        let (settings, counters) = (Arc::new(settings), Counters::default());
        let (window, closing) = (Arc::new(Window::new(common.limits)), client.tasks.shutdown_token());
        let topic = |topic| {
            let fetcher =
                Fetcher::new(Arc::clone(&client), topic, None, Arc::clone(&window), closing.clone());
            Arc::new(GroupTopic::new(fetcher, Arc::clone(&settings), counters.clone()))
        };
        Ok(Self {
            topics: topics.into_iter().map(topic).collect(),
            id: member_id(client.address),
            group: common.group,
            turns: Arc::default(),
            handlers: TaskTracker::new(),
            running: TaskTracker::new(),
            is_divided: watch::Sender::default(),
            stop_at: watch::Sender::default(),
            released: Notify::new(),
            began: OnceLock::new(),
            state: Mutex::default(),
            client,
            settings,
            file,
            window,
            counters,
            closing,
        })
    }

    /// When the member was started. The first call is then.
    pub(super) fn began(&self) -> (Moment, Instant) {
        *self.began.get_or_init(|| (Moment::now(), Instant::now()))
    }

    /// The name of the group at brokers.
    pub(super) fn qualified_group(&self) -> String {
        self.client.routes.namespace().qualify(&self.group).into_owned()
    }

    /// The topics of the application.
    pub(super) fn subscribed(&self) -> impl Iterator<Item = &Arc<GroupTopic>> {
        self.topics.iter().filter(|topic| !topic.is_retry())
    }

    /// The owned queues of `topic`.
    pub(super) fn queues_of(&self, topic: &Arc<GroupTopic>) -> Vec<Arc<OwnedQueue>> {
        self.state().owned.values().filter(|queue| Arc::ptr_eq(&queue.topic, topic)).cloned().collect()
    }

    pub(super) fn add(&self, queue: &Arc<OwnedQueue>) {
        let mut state = self.state();
        queue.set_paused(state.paused.0 != state.paused.1.contains(queue.name()));
        if self.closing.is_cancelled() {
            queue.drain();
        }
        state.owned.insert(queue.name().clone(), Arc::clone(queue));
    }

    pub(super) fn set_paused(&self, queue: MessageQueue, is_paused: bool) {
        let mut state = self.state();
        if let Some(owned) = state.owned.get(&queue) {
            owned.set_paused(is_paused);
        }
        if is_paused == state.paused.0 {
            state.paused.1.remove(&queue);
        } else {
            state.paused.1.insert(queue);
        }
    }

    pub(super) fn set_all_paused(&self, is_paused: bool) {
        let mut state = self.state();
        state.paused = (is_paused, BTreeSet::new());
        state.owned.values().for_each(|queue| queue.set_paused(is_paused));
    }

    /// Begins to leave the group. Handlers are stopped after `time`. Without one, an earlier time stays.
    pub(super) fn close(&self, time: Option<Duration>) {
        let after = |time: Duration| Instant::now() + time.min(FOR_EVER);
        self.stop_at
            .send_modify(|at| *at = time.map(after).or(*at).or(Some(after(self.settings.handover_timeout))));
        let state = self.state();
        state.owned.values().for_each(OwnedQueue::drain);
        self.closing.cancel();
        drop(state);
        self.running.close();
        self.handlers.close();
        if self.running.is_empty()
            && let Some(file) = &self.file
        {
            file.close();
        }
    }

    pub(super) fn report(&self) -> GroupShutdownReport {
        let (state, counted) = (self.state(), self.counters.report());
        let mut report = GroupShutdownReport {
            processed: counted.processed,
            dead_letters: counted.dead_letters,
            ..state.report
        };
        report.left |= self.began.get().is_none();
        for queue in state.owned.values() {
            report.count_commit(queue);
            report.unfinished += if queue.released.is_cancelled() { 0 } else { queue.in_progress() };
        }
        for topic in &self.topics {
            report.unreadable += topic.fetcher.unreadable.load(Relaxed);
            report.skipped += topic.fetcher.skipped.load(Relaxed);
            report.truncated += topic.fetcher.truncated.load(Relaxed);
        }
        report
    }

    /// The locks of queues are taken under this one, and never the other way round.
    pub(super) fn state(&self) -> MutexGuard<'_, MemberState> {
        // No code of the application runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl GroupShutdownReport {
    pub(super) fn count_commit(&mut self, queue: &OwnedQueue) {
        match queue.progress.is_committed() {
            Some(true) => self.committed += 1,
            Some(false) => self.uncommitted += 1,
            None => {}
        }
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupConsumer")
            .field("group", &Excerpt::name(&self.group))
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// Can be added to any instant.
const FOR_EVER: Duration = Duration::from_secs(365 * 24 * 3_600);
