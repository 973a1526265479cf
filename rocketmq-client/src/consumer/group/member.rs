//! What the handles and the tasks of a group consumer share.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{Excerpt, Peer};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until},
};
use tokio_util::task::TaskTracker;

use super::{
    builder::{GroupConsumerBuilder, MemberSettings},
    optional::OptionalRequests,
};
use crate::{
    consumer::{
        delivery::handler::report::ConsumerReport,
        fetch::{
            buffer::Phase,
            fetcher::{Fetcher, QueueSource, Topic},
        },
        long_poll::{MIN_PAUSE, millis},
        offsets::{position::QueuePosition, store::OffsetFile},
    },
    core::{ClientCore, control_options},
    error::{build::BuildError, operation::OperationError},
    message::queue::MessageQueue,
    observe::GroupMetrics,
    protocol::{
        consume::consumer_list::ConsumerGroup,
        heartbeat::{ConsumerData, SubscriptionData},
        json::QueueName,
        operation,
    },
    runtime::{
        sync::{Mutex, MutexGuard},
        system::wall_clock,
        time::until,
    },
};

/// A member of a consumer group. The member keeps the client alive. Its tasks end once it is closed.
pub(super) struct Member {
    pub(super) client: Arc<ClientCore>,
    pub(super) id: String,
    pub(super) group: Arc<str>,
    pub(super) settings: MemberSettings,
    /// The last of the fetcher's topics is the retry topic, unless the member broadcasts.
    pub(super) fetcher: Arc<Fetcher>,
    /// The metrics of each topic, in the order of the fetcher's topics.
    pub(super) metrics: Vec<GroupMetrics>,
    /// Tracks the main task, which owns all other tasks of the member.
    pub(super) running: TaskTracker,
    /// Whether each topic of the application has been divided.
    pub(super) is_divided: watch::Sender<bool>,
    /// When the handlers of a closed member are stopped.
    pub(super) stop_at: watch::Sender<Option<Instant>>,
    pub(super) optional_requests: OptionalRequests,
    began: OnceLock<SystemTime>,
    state: Mutex<MemberState>,
}

#[derive(Default)]
pub(super) struct MemberState {
    /// The queues that the member has taken, or is going to.
    pub(super) share: BTreeSet<MessageQueue>,
    /// Notified when the server says that the members have changed.
    pub(super) notices: BTreeMap<Peer, Arc<Notify>>,
    /// The other members that release their queues with a lock, by id. The time says since when a member is no longer listed.
    pub(super) siblings: BTreeMap<String, Option<Instant>>,
    pub(super) has_left: bool,
}

/// The result of [`GroupConsumer::shutdown`](crate::GroupConsumer::shutdown).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupShutdownReport {
    /// The messages of all calls of [`run`](crate::GroupConsumer::run) since the consumer was built. One is `acked` if it was finished while
    /// the member had its queue, and `unconfirmed` if later. The next owner receives those that were `stopped`.
    pub processed: ConsumerReport,
    /// Queues whose offset was committed at the end.
    pub committed: usize,
    /// Queues whose offset was not confirmed in time. Messages that were processed may be received again.
    pub uncommitted: usize,
    /// Messages that were still in progress when the time was up, or that others had overtaken. The next owner receives them.
    pub unfinished: u64,
    /// Messages that were finished, and that the next owner receives again because they come after an unfinished one. Behind a
    /// [stuck key](crate::GroupConsumerBuilder::ordered_by_key) it is an upper bound.
    pub repeated: u64,
    /// Messages that this member has moved to the dead letters, or has given up if it broadcasts.
    pub dead_letters: u64,
    /// Messages that were skipped because they [cannot be read](crate::GroupConsumerBuilder::on_unreadable).
    pub unreadable: u64,
    /// Messages that a broker deleted before they were pulled.
    pub skipped: u64,
    /// How often a queue had lost its last messages, as after a failover.
    pub truncated: u64,
    /// Whether all brokers have confirmed that the member has left. Otherwise its share has no owner until its connections close, or for 120 s.
    pub left: bool,
}

impl Member {
    pub(super) fn new(builder: GroupConsumerBuilder) -> Result<Self, BuildError> {
        let topics = builder.checked_topics()?;
        let GroupConsumerBuilder { client, common, mut fetch, settings, .. } = builder;
        // An order, and the hook, both need the last handler to end before the next owner begins.
        fetch.lets_handlers_finish = !fetch.is_ordered() && settings.before_release.is_none();
        let open =
            |path| OffsetFile::open(path, client.routes.namespace().qualify(&common.group).into_owned());
        let file = settings.broadcast.as_deref().map(open).transpose()?.map(Arc::new);
        Ok(Self {
            metrics: topics.iter().map(|topic| GroupMetrics::new(&topic.topic, &topic.group)).collect(),
            fetcher: Fetcher::new(Arc::clone(&client), topics, fetch, QueueSource { queues: None, file }),
            id: client.identity.member_id(),
            group: common.group,
            running: TaskTracker::new(),
            is_divided: watch::Sender::default(),
            stop_at: watch::Sender::default(),
            optional_requests: OptionalRequests::default(),
            began: OnceLock::new(),
            state: Mutex::default(),
            client,
            settings,
        })
    }

    /// When the member was started. The first call of this method starts it.
    pub(super) fn began(&self) -> SystemTime {
        *self.began.get_or_init(|| {
            self.fetcher.begin();
            wall_clock()
        })
    }

    pub(super) const fn is_broadcast(&self) -> bool {
        self.settings.broadcast.is_some()
    }

    pub(super) fn needs_locks(&self) -> bool {
        self.fetcher.settings.needs_locks()
    }

    /// The name of the group at brokers.
    pub(super) fn qualified_group(&self) -> String {
        self.client.routes.namespace().qualify(&self.group).into_owned()
    }

    /// The queue as brokers name it.
    pub(super) fn queue_name(&self, queue: &MessageQueue) -> QueueName {
        let topic = self.client.routes.namespace().qualify(queue.topic()).into_owned();
        QueueName { topic, broker_name: queue.broker().into(), queue_id: queue.id().cast_signed() }
    }

    /// Asks the server at `peer` for the ids of the members.
    pub(super) async fn list_at(&self, peer: &Peer) -> Result<Vec<String>, OperationError> {
        let request = ConsumerGroup { group: self.qualified_group().into() };
        operation::call(&self.client.transport, peer, &request, Bytes::new(), control_options()).await
    }

    /// The topics of the application.
    pub(super) fn subscribed(&self) -> impl Iterator<Item = &Topic> {
        self.fetcher.topics.iter().filter(|topic| !topic.settings.is_optional)
    }

    /// The queues of the share that the member has not taken yet.
    pub(super) fn awaited_queues(&self) -> Vec<MessageQueue> {
        let state = self.state();
        self.fetcher
            .window
            .read(|buffer| state.share.iter().filter(|queue| buffer.find(queue).is_none()).cloned().collect())
    }

    /// The member as brokers know it.
    pub(super) fn consumer_data(&self) -> ConsumerData {
        let sub_version = millis(self.began().duration_since(UNIX_EPOCH).unwrap_or_default());
        let subscriptions = self.fetcher.topics.iter().map(|topic| {
            let (expression_type, expression) = topic.settings.filter.expression();
            let topic = self.client.routes.namespace().qualify(&topic.name).into_owned();
            SubscriptionData { sub_version, ..SubscriptionData::new(topic, expression_type, &expression) }
        });
        let start = match self.fetcher.settings.start {
            QueuePosition::Latest => "CONSUME_FROM_LAST_OFFSET",
            QueuePosition::Earliest | QueuePosition::Offset(_) => "CONSUME_FROM_FIRST_OFFSET",
            QueuePosition::Time(_) => "CONSUME_FROM_TIMESTAMP",
        };
        ConsumerData {
            group_name: self.qualified_group(),
            consume_type: "CONSUME_PASSIVELY".into(),
            message_model: if self.is_broadcast() { "BROADCASTING" } else { "CLUSTERING" }.into(),
            consume_from_where: start.into(),
            subscription_data_set: subscriptions.collect(),
            unit_mode: false,
        }
    }

    /// Begins to leave the group. Handlers are stopped after `time`. With `None`, the time of an earlier call stays, or else the
    /// `handover_timeout` applies.
    pub(super) fn close(&self, time: Option<Duration>) {
        let after = |time: Duration| Instant::now() + time.min(FOR_EVER);
        // The tasks release queues as soon as they see the time, and only a closed buffer counts them for the report. So it is closed first.
        self.fetcher.update(|buffer| buffer.close(Phase::Draining));
        self.stop_at.send_modify(|at| match time {
            Some(time) => *at = Some(after(time)),
            None if at.is_none() => *at = Some(after(self.settings.handover_timeout)),
            // An earlier close or shutdown has set the deadline.
            None => {}
        });
        self.fetcher.close();
        self.running.close();
        if self.running.is_empty() {
            self.close_file();
        }
    }

    /// Stops the handlers that are left when the time of the close is up.
    pub(super) async fn stop_handlers_in_time(self: Arc<Self>) {
        let mut stop_at = self.stop_at.subscribe();
        loop {
            let at = *stop_at.borrow_and_update();
            // A later shutdown can set another time.
            if until(at, stop_at.changed()).await.is_none() {
                return self.fetcher.stopping.cancel();
            }
        }
    }

    pub(super) fn close_file(&self) {
        self.fetcher.store.file.iter().for_each(|file| file.close());
    }

    pub(super) fn report(&self) -> GroupShutdownReport {
        let has_left = self.state().has_left;
        let counted = self.fetcher.deliveries.counters.report();
        let (commits, leftovers) =
            self.fetcher.window.read(|buffer| (buffer.commit_counts(), buffer.leftovers()));
        let (skipped, truncated) = self.fetcher.skipped_and_truncated();
        GroupShutdownReport {
            processed: counted.processed,
            committed: commits.committed,
            uncommitted: commits.uncommitted,
            unfinished: leftovers.unfinished,
            repeated: leftovers.repeated,
            dead_letters: counted.dead_letters,
            unreadable: counted.unreadable,
            skipped,
            truncated,
            left: has_left || self.began.get().is_none(),
        }
    }

    /// The lock of the buffer is taken under this one, and never the other way round.
    pub(super) fn state(&self) -> MutexGuard<'_, MemberState> {
        self.state.lock()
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

/// Makes a last request of a member, whose loss would block queues for a minute or two. The request is repeated once if it fails quickly, as at a busy
/// broker or with its connection. Returns whether it has succeeded.
pub(super) async fn with_second_attempt<F: Future<Output = bool>>(request: impl Fn() -> F) -> bool {
    let again_at = Instant::now() + MIN_PAUSE;
    let has_succeeded = request().await;
    if has_succeeded || again_at.elapsed() >= QUICK_FAILURE {
        return has_succeeded;
    }
    sleep_until(again_at).await;
    request().await
}

/// How long after its timeout a slow broker is expected to carry a request out. The protocol cannot withdraw one.
pub(super) const LATE_REQUEST: Duration = Duration::from_secs(5);
/// A request that takes longer to fail is not repeated, since the member leaves the other servers only afterwards.
const QUICK_FAILURE: Duration = Duration::from_secs(1);
/// The longest time until handlers are stopped. Adding it to an instant cannot overflow.
const FOR_EVER: Duration = Duration::from_secs(365 * 24 * 3_600);
