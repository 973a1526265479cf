//! Listing and creating topics.

mod brokers;
mod error;
mod topic_broker;
mod topic_options;

use std::{borrow::Cow, error::Error, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{Admission, CallOptions, Peer, RequestDeadline};
use tokio::{task::JoinSet, time::Instant};

pub use self::{
    brokers::BrokerSelection,
    error::AdminError,
    topic_broker::TopicBroker,
    topic_options::{TopicMessageType, TopicOptions, TopicPermission},
};
use crate::{
    core::ClientCore,
    message::validate,
    name_server_list::NameServerPeers,
    operation::{self, Operation},
    operation_error::{OperationError, PeerFailure},
    protocol::{
        cluster_info::ListBrokers,
        create_topic::CreateTopic,
        route::{DEFAULT_TOPIC, RouteRequest},
        topic_list::ListTopics,
    },
    tasks::joined,
    wait::until,
};

/// Lists and creates topics, each call under one deadline. A handle is cheap to clone.
///
/// Name servers are asked at the same time, and the first one that succeeds counts. Requests are not repeated.
///
/// # Examples
///
/// ```no_run
/// use std::num::NonZeroU16;
/// use rocketmq_client::{BrokerSelection, Client};
///
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let admin = Client::builder().namesrv("127.0.0.1:9876").build()?.admin();
/// let queues = NonZeroU16::new(8).expect("not zero");
/// admin.create_topic("orders", queues, &BrokerSelection::All).await?;
/// for broker in admin.route("orders").await? {
///     println!("{} has {} queues", broker.name, broker.read_queues);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Admin {
    client: Arc<ClientCore>,
    timeout: Duration,
}

impl Admin {
    pub(crate) const fn new(client: Arc<ClientCore>) -> Self {
        Self { client, timeout: DEFAULT_TIMEOUT }
    }

    /// Sets the time limit of a call. Default 5 s. [`Duration::MAX`] means no limit.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Returns the names of all topics in alphabetical order, including those that brokers create for themselves. With a namespace, those
    /// of the client's namespace.
    ///
    /// # Errors
    ///
    /// No name server has returned them within the timeout.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn topics(&self) -> Result<Vec<String>, AdminError> {
        let deadline = RequestDeadline::after(self.timeout);
        let list = self.ask_name_servers(ListTopics, "topic list", deadline).await;
        let list = list.map_err(AdminError::NameServers)?.topic_list;
        let own = |topic: &String| self.client.routes.namespace().strip(topic).map(Cow::into_owned);
        let mut topics: Vec<_> = list.iter().filter_map(own).collect();
        topics.sort_unstable();
        Ok(topics)
    }

    /// Returns the brokers that serve `topic`, ordered by name, as a name server has them now. The addresses are those that the
    /// brokers announce, before any translation.
    ///
    /// # Errors
    ///
    /// The topic does not exist, its name is invalid, or no name server has responded within the timeout.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn route(&self, topic: &str) -> Result<Vec<TopicBroker>, AdminError> {
        validate::existing_topic(topic).map_err(AdminError::InvalidTopic)?;
        let deadline = RequestDeadline::after(self.timeout);
        let request = RouteRequest { topic: self.qualify(topic) };
        let route = self.ask_name_servers(request, "route", deadline).await;
        Ok(TopicBroker::all_of(route.map_err(|failures| AdminError::of_route(topic, failures))?))
    }

    /// Creates `topic` at the masters of `brokers`. `options` is a number of queues, or [`TopicOptions`]. Returns the names of the brokers.
    /// Clients find the topic once the brokers have told the name servers, usually within a second.
    ///
    /// If the topic exists, its settings are replaced. Messages in queues that it no longer has cannot be read.
    ///
    /// # Errors
    ///
    /// [`AdminError::Incomplete`] if some brokers have not created the topic. Other errors mean that no broker was asked.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the brokers may create the topic.
    pub async fn create_topic(
        &self,
        topic: &str,
        options: impl Into<TopicOptions>,
        brokers: &BrokerSelection,
    ) -> Result<Vec<Arc<str>>, AdminError> {
        let TopicOptions { queues, permission, message_type } = options.into();
        validate::topic(topic).map_err(AdminError::InvalidTopic)?;
        let deadline = RequestDeadline::after(self.timeout);
        let info = self.ask_name_servers(ListBrokers, "list of brokers", deadline).await;
        let info = info.map_err(AdminError::NameServers)?;
        let addresses = self.client.routes.addresses();
        let masters = brokers.masters(&info, addresses)?;
        let queues = i32::from(queues.get());
        let request = Arc::new(CreateTopic {
            topic: self.qualify(topic),
            default_topic: DEFAULT_TOPIC.into(),
            read_queue_nums: queues,
            write_queue_nums: queues,
            perm: permission.bits(),
            sys_flag: 0,
            order: false,
            attributes: message_type.map(|message_type| message_type.attribute().into()),
        });
        let mut requests = JoinSet::new();
        for master in masters {
            let response = self.send(&master.peer, &request, deadline);
            requests.spawn(async move { (response.await, master) });
        }
        let (mut created, mut failures) = (Vec::new(), Vec::new());
        while let Some(ended) = requests.join_next().await {
            match joined(ended) {
                Some((Ok(()), master)) => created.push(master.name),
                Some((Err(error), master)) => {
                    let failure = PeerFailure::broker_named(&master.name, master.peer, error);
                    failures.push(failure.with_addresses(addresses));
                }
                None => {}
            }
        }
        created.sort_unstable();
        if failures.is_empty() { Ok(created) } else { Err(AdminError::Incomplete { created, failures }) }
    }

    /// The name servers. A list from a URL is fetched, and the last one is used if that fails.
    async fn name_servers(
        &self,
        deadline: RequestDeadline,
    ) -> Result<Arc<NameServerPeers>, Vec<PeerFailure>> {
        let list = self.client.routes.name_servers();
        let Some(server) = list.server() else { return Ok(list.current()) };
        let began = Instant::now();
        let fetched = until(deadline.at(), list.fetch()).await;
        let error = match fetched {
            Some(Ok(peers)) => return Ok(peers),
            Some(Err(error)) => error,
            None => OperationError::Silent { elapsed: began.elapsed() },
        };
        let last = list.current();
        if last.all().is_empty() {
            Err(vec![PeerFailure::name_server(server.clone(), error)])
        } else {
            Ok(last)
        }
    }

    /// The name of `topic` as brokers know it.
    fn qualify(&self, topic: &str) -> Cow<'static, str> {
        self.client.routes.namespace().qualify(topic).into_owned().into()
    }

    /// Sends `operation` to all name servers. Returns the `content` of the first response that has it, or the failure of each.
    async fn ask_name_servers<O, T>(
        &self,
        operation: O,
        content: &'static str,
        deadline: RequestDeadline,
    ) -> Result<T, Vec<PeerFailure>>
    where
        O: Operation<Response = Result<T, Arc<dyn Error + Send + Sync>>> + Send + Sync + 'static,
        T: Send + 'static,
    {
        let operation = Arc::new(operation);
        let mut requests = JoinSet::new();
        for peer in self.name_servers(deadline).await?.all() {
            let (response, peer) = (self.send(peer, &operation, deadline), peer.clone());
            requests.spawn(async move { (response.await, peer) });
        }
        let mut failures = Vec::new();
        while let Some(ended) = requests.join_next().await {
            let Some((response, peer)) = joined(ended) else { continue };
            let unreadable = |reason| OperationError::Unreadable { content, reason };
            match response.and_then(|found| found.map_err(unreadable)) {
                Ok(found) => return Ok(found),
                Err(error) => failures.push(PeerFailure::name_server(peer, error)),
            }
        }
        Err(failures)
    }

    /// Sends `operation` to `peer` when the future is polled.
    fn send<O: Operation + Send + Sync + 'static>(
        &self,
        peer: &Peer,
        operation: &Arc<O>,
        deadline: RequestDeadline,
    ) -> impl Future<Output = Result<O::Response, OperationError>> + Send + 'static {
        let (transport, peer, operation) =
            (self.client.transport.clone(), peer.clone(), Arc::clone(operation));
        let mut options = CallOptions::from(deadline);
        options.admission = Admission::Wait;
        async move { operation::call(&transport, &peer, &*operation, Bytes::new(), options).await }
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
