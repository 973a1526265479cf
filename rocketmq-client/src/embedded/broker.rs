//! A running embedded broker.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use rocketmq_transport::{
    Peer,
    fault::{Fault, FieldSelector},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    error::{EmbeddedBrokerError, TopicError},
    faults::FaultSite,
    known_client::KnownClient,
    server::EmbeddedServer,
    state::{
        ClusterState,
        store::RetainedMessage,
        topic::{TopicConfig, TopicName},
    },
    stored_message::StoredMessage,
};
use crate::message::{OffsetMessageId, properties, queue::MessageQueue};

/// A name server and one or more brokers, in memory, for demos and for tests of applications.
///
/// Clients of any language connect to [`namesrv`](Self::namesrv). The servers listen on 127.0.0.1 and speak the
/// protocol of the real ones:
///
/// | subject | requests | served by |
/// |---|---|---|
/// | routes | of a topic (105), all brokers (106), all topics (206), to delete one (216) | the name server |
/// | sending | one message or a batch (10, 310, 320), recall of a delayed one (370) | each broker |
/// | requests | reply (324, 325); the broker passes it on to the requester (326) | each broker |
/// | transactions | end (37); the broker asks about undecided ones (39) | each broker |
/// | reading | pull (11, 361), check of a filter (46), by key (12), by the broker's id (33) | each broker, from its own messages |
/// | receiving | POP (200050), ack (200051, 200151), invisible time (200053), send back (36) | each broker, from its own messages |
/// | offsets | by time (29), last (30), first (31), time of the first (32), committed (14), to commit (15), to reset (222) | each broker |
/// | topics | create (17), delete (215), settings (351), offsets of all queues (202) | each broker |
/// | groups | settings (200), of which only `consumeEnable` has an effect; delete (207), list (201), members (203), assignment (400), which has no queues; offsets (208), lag in time (303) | each broker |
/// | status | the version, which is `embedded` (28) | each broker |
/// | clients | heartbeat (34), unregister (35), those of a consumer group (38) and of a producer group (204), lock queues (41, 42) | each broker |
///
/// The response to any other request has code 3 and a remark with the request's code. These requests are enough for the
/// producer, the push and pull consumers and the administrative client of Apache's Java library, unless they send others.
///
/// A pull or POP that allows it is held until a message arrives that passes its filter. Filters are by tag.
///
/// A member of a consumer group is a connection with a heartbeat. Members are notified (40) when one joins or leaves and when the topics of the
/// group change, unless they broadcast. The first heartbeat creates `%RETRY%<group>`, where a copy or a send-back (36) arrives after the
/// [delay of its level](crate::EmbeddedBrokerBuilder::delay_levels). A queue lock lasts 60 s from its last renewal, or until its broker stops.
///
/// A reset of offsets is told to the next pull or POP of each queue, also to a held one, and commits are ignored until then. Requests of operators
/// are not passed on to members, so their owners and resets cannot be checked.
///
/// A message that a group has received by POP and not acked in its invisible time is copied to the topic `%RETRY%<group>_<topic>`, from
/// which the group receives it again, any number of times. Dead letters are stored in `%DLQ%<group>`, whether a consumer sends
/// a copy or sends them back (36).
///
/// Delayed messages are delivered when they are due. The message of a transaction is delivered when it is committed. Signatures are checked only if there are [credentials]. All memory is bounded; see [`max_retained_bytes`].
/// [`stored`](Self::stored) returns the messages without a request, and
/// [`wait_for_consumed`](Self::wait_for_consumed) waits until a group has processed them.
///
/// Each of the servers can have [faults](Self::set_faults), and can be [stopped](Self::stop) or [frozen](Self::freeze).
///
/// Masters can have [replicas](crate::EmbeddedBrokerBuilder::replicas), which serve the requests that read messages and offsets, at once with
/// every message of their master.
///
/// The servers run in tasks of the Tokio runtime that started them, until the broker is closed or dropped.
///
/// [`max_retained_bytes`]: crate::EmbeddedBrokerBuilder::max_retained_bytes
/// [credentials]: crate::EmbeddedBrokerBuilder::credentials
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # rocketmq_transport::test_support::steady_clock();
/// use rocketmq_client::{Client, EmbeddedBroker, Message};
///
/// let broker = EmbeddedBroker::start().await?;
/// let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
/// let producer = client.producer("shop").build()?;
/// producer.send(Message::new("orders", "two apples").with_tag("fruit")).await?;
///
/// let stored = broker.stored("orders");
/// assert_eq!(stored[0].body, "two apples");
/// assert_eq!(stored[0].tag.as_deref(), Some("fruit"));
/// broker.close().await;
/// # Ok(()) }
/// ```
#[must_use = "dropping it ends the broker"]
pub struct EmbeddedBroker {
    pub(super) namesrv: Peer,
    /// The names of the masters, by index.
    pub(super) names: Vec<Arc<str>>,
    /// The number of replicas of each master.
    pub(super) replicas: usize,
    /// The masters by index, then the replicas, then the name server.
    pub(super) servers: Vec<EmbeddedServer>,
    pub(super) state: Arc<ClusterState>,
    /// The task that delivers messages again.
    pub(super) redelivery: AbortOnDropHandle<()>,
    /// The task that delivers delayed messages.
    pub(super) schedule: AbortOnDropHandle<()>,
    /// The task that asks about undecided transactions.
    pub(super) transaction_checks: AbortOnDropHandle<()>,
}

impl EmbeddedBroker {
    /// Selects the requests for one queue, in faults: `queue=N`.
    ///
    /// # Examples
    ///
    /// ```
    /// use rocketmq_client::{
    ///     EmbeddedBroker,
    ///     transport::fault::{Fault, RequestFault},
    /// };
    ///
    /// let stalled = Fault::parse("queue=3,never", &[EmbeddedBroker::QUEUE]);
    /// assert_eq!(stalled, Ok(Fault::on_any(RequestFault::Never).field(EmbeddedBroker::QUEUE, 3)));
    /// ```
    pub const QUEUE: FieldSelector = FieldSelector {
        name: "queue",
        // The second name is that of sends with short field names.
        fields: &["queueId", "e"],
    };

    /// The address of the name server, which clients are configured with.
    #[must_use]
    pub const fn namesrv(&self) -> &Peer {
        &self.namesrv
    }

    /// The name and address of each master.
    pub fn brokers(&self) -> impl Iterator<Item = (&str, &Peer)> {
        self.names.iter().zip(&self.servers).map(|(name, server)| (name.as_ref(), &server.peer))
    }

    /// Creates `topic` with `queues` queues at each broker, or changes the number of its queues. Its messages stay. The
    /// name server has the route at once.
    ///
    /// # Errors
    ///
    /// The name or the count breaks a rule, or there are 10,000 topics.
    pub fn create_topic(&self, topic: &str, queues: u32) -> Result<(), TopicError> {
        let name = TopicName::new(topic)?;
        let config = TopicConfig::with_queues(i32::try_from(queues).unwrap_or(i32::MAX));
        for broker in 0..self.names.len() {
            self.state.store.create_topic(broker, name.clone(), config)?;
        }
        Ok(())
    }

    /// The messages of `topic` in all queues of all brokers, in the order of arrival; none for an unknown topic. Bodies
    /// are shared, not copied.
    #[must_use]
    pub fn stored(&self, topic: &str) -> Vec<StoredMessage> {
        let shared = Arc::from(topic);
        self.state.store.messages(topic).iter().map(|message| self.stored_message(&shared, message)).collect()
    }

    /// Waits until `topic` has at least `count` messages, and returns all that are [`stored`](Self::stored). The topic need not exist yet.
    ///
    /// # Errors
    ///
    /// [`EmbeddedBrokerError::NotStored`] if it has fewer after `timeout`.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn wait_for_stored(
        &self,
        topic: &str,
        count: usize,
        timeout: Duration,
    ) -> Result<Vec<StoredMessage>, EmbeddedBrokerError> {
        let _ = tokio::time::timeout(timeout, self.state.store.wait_for(topic, count)).await;
        match self.stored_count(topic) {
            stored if stored < count => {
                Err(EmbeddedBrokerError::NotStored { topic: topic.into(), expected: count, stored, timeout })
            }
            _ => Ok(self.stored(topic)),
        }
    }

    /// The number of messages of `topic` in all queues of all brokers.
    #[must_use]
    pub fn stored_count(&self, topic: &str) -> usize {
        self.state.store.message_count(topic)
    }

    /// Sets the faults of the servers at `site`, in place of those they had; an empty list removes them. Faults of
    /// connections affect only new connections.
    ///
    /// # Errors
    ///
    /// The broker or replica does not exist. Nothing has changed then.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # rocketmq_transport::test_support::steady_clock();
    /// use rocketmq_client::{Client, EmbeddedBroker, FaultSite, Message};
    ///
    /// let broker = EmbeddedBroker::builder().brokers(2).topic("orders", 1).start().await?;
    /// broker.set_faults(FaultSite::Broker(0), ["code=310,answer=2:busy".parse()?])?;
    /// let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    /// let producer = client.producer("shop").build()?;
    /// for _ in 0..2 {
    ///     let receipt = producer.send(Message::new("orders", "two apples")).await?;
    ///     assert_eq!(receipt.broker(), "broker-1");
    /// }
    /// assert_eq!(broker.faults_struck(FaultSite::Broker(0))?, 1);
    /// broker.set_faults(FaultSite::Broker(0), [])?;
    /// # Ok(()) }
    /// ```
    pub fn set_faults(
        &self,
        site: FaultSite,
        faults: impl IntoIterator<Item = Fault>,
    ) -> Result<(), EmbeddedBrokerError> {
        let faults: Vec<_> = faults.into_iter().collect();
        self.at(site)?.for_each(|server| server.script.set(faults.iter().cloned()));
        Ok(())
    }

    /// How many times a fault has struck at `site` since the start.
    ///
    /// # Errors
    ///
    /// The broker or replica does not exist.
    pub fn faults_struck(&self, site: FaultSite) -> Result<u64, EmbeddedBrokerError> {
        Ok(self.at(site)?.map(|server| server.script.struck()).sum())
    }

    /// The servers at `site`.
    pub(super) fn at(
        &self,
        site: FaultSite,
    ) -> Result<impl Iterator<Item = &EmbeddedServer>, EmbeddedBrokerError> {
        site.check(self.names.len(), self.replicas)?;
        Ok(self.servers.iter().filter(move |server| site.includes(server.role())))
    }

    /// The clients that the brokers know from heartbeats, in the order of broker, address and id. A client is removed
    /// when it unregisters its last group, and when its connection ends.
    #[must_use]
    pub fn clients(&self) -> Vec<KnownClient> {
        self.state.clients.list(|broker, remote, client_id, groups| KnownClient {
            client_id: client_id.to_owned(),
            broker: Arc::clone(&self.names[broker]),
            remote,
            producer_groups: groups.producers.iter().cloned().collect(),
            consumer_groups: groups.consumers.keys().cloned().collect(),
        })
    }

    /// Stops listening, closes every connection and waits for the end of both. The stored messages are lost.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future ends the broker too, without the wait.
    pub async fn close(self) {
        self.state.closing.cancel();
        self.redelivery.abort();
        self.schedule.abort();
        self.transaction_checks.abort();
        for server in self.servers.iter().rev() {
            server.close().await;
        }
    }

    fn stored_message(&self, topic: &Arc<str>, message: &RetainedMessage) -> StoredMessage {
        let (position, content) = (message.position, &message.content);
        let (name, server) = (&self.names[position.broker], &self.servers[position.broker]);
        let properties = properties::decode(&content.properties);
        let properties: BTreeMap<_, _> =
            properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let keys = properties.get(properties::KEYS).into_iter().flat_map(|keys| properties::keys(keys));
        StoredMessage {
            queue: MessageQueue::new(Arc::clone(topic), Arc::clone(name), position.queue_id),
            queue_offset: position.queue_offset,
            offset_message_id: OffsetMessageId::new(server.address, position.log_offset).to_string(),
            unique_key: properties.get(properties::UNIQ_KEY).cloned(),
            keys: keys.map(str::to_owned).collect(),
            tag: properties.get(properties::TAGS).cloned(),
            properties,
            body: content.body.clone(),
            flag: content.flag,
            sys_flag: content.sys_flag,
            producer_group: content.producer_group.clone(),
            born_timestamp_ms: content.born_timestamp_ms,
            born_host: content.born_host,
            store_timestamp_ms: content.store_timestamp_ms,
        }
    }
}

impl fmt::Debug for EmbeddedBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedBroker").field("namesrv", &self.namesrv).finish_non_exhaustive()
    }
}
