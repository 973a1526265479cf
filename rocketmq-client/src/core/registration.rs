//! Registering the groups of a client with the brokers.

pub(crate) mod group_members;
pub(crate) mod members;
mod other_members;
mod reply_connections;
pub(crate) mod subscriptions;

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use rocketmq_transport::{
    CallOptions, Class, Code, Peer, RequestDeadline, Transport, TransportError, TransportErrorKind,
};
use tokio::task::JoinSet;

use self::{members::ClientMembers, subscriptions::Subscriptions};
pub(crate) use self::{other_members::OtherMembers, reply_connections::ReplyConnections};
use crate::{
    cluster::routes::Routes,
    error::operation::OperationError,
    observe::log::FailureLogger,
    protocol::{
        consume::consumer_list::ConsumerGroup,
        heartbeat::{Heartbeat, ProducerData, Unregister},
        json::JsonBody,
        operation::{self, Operation},
    },
};

/// Registers the groups of a client with the masters of its routes, under one client id. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Registration {
    pub(crate) transport: Transport,
    pub(crate) routes: Routes,
    pub(crate) members: ClientMembers,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) other_members: OtherMembers,
    pub(crate) log: FailureLogger,
    pub(crate) reply_connections: ReplyConnections,
    pub(crate) client_id: Arc<str>,
}

/// A group of a client. Brokers have producer groups and consumer groups of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientGroup {
    Producer(Arc<str>),
    Consumer(Arc<str>),
}

/// Whether a broker has confirmed a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    Confirmed,
    Failed,
    /// The broker had not responded by the deadline.
    Silent,
}

impl Registration {
    /// The groups of all producers and consumers of the client.
    pub(crate) fn groups(&self) -> BTreeSet<ClientGroup> {
        let producers = self.members.groups().into_iter().map(ClientGroup::Producer);
        producers.chain(self.subscriptions.groups().into_iter().map(ClientGroup::Consumer)).collect()
    }

    /// The masters that the client sends to or receives from.
    pub(crate) fn masters(&self) -> HashSet<Peer> {
        let topics = self.subscriptions.topics();
        let read = topics.iter().flat_map(|topic| self.routes.brokers(topic)).map(|broker| broker.peer);
        read.chain(self.routes.masters()).collect()
    }

    /// Registers the producer groups of the client with `broker`, and the consumer groups in which that harms nobody.
    pub(crate) async fn register(&self, broker: &Peer) -> Confirmation {
        let (groups, namespace) = (self.subscriptions.groups(), self.routes.namespace());
        let may_join = join_all(groups.iter().map(|group| self.check_members(broker, group))).await;
        let joined: HashSet<_> = groups
            .iter()
            .zip(may_join)
            .filter(|(_, may_join)| *may_join)
            .map(|(group, _)| namespace.qualify(group))
            .collect();
        let mut consumer_data_set = self.subscriptions.consumer_data(namespace);
        consumer_data_set.retain(|data| joined.contains(&*data.group_name));
        self.send_heartbeat(broker, Heartbeat { consumer_data_set, ..self.heartbeat() }).await
    }

    /// Leaves the consumer `group` at `broker` if other members divide its queues. Returns whether it is known that none does.
    ///
    /// The proxy fails to list an empty group, so nobody registers there. It would not tell of new members either.
    pub(crate) async fn check_members(&self, broker: &Peer, group: &Arc<str>) -> bool {
        let deadline = RequestDeadline::after(REQUEST_TIMEOUT);
        let request = ConsumerGroup { group: self.routes.namespace().qualify(group) };
        let members = match operation::call(
            &self.transport,
            broker,
            &request,
            Bytes::new(),
            control(deadline),
        )
        .await
        {
            Ok(members) => members,
            Err(error) => {
                tracing::debug!(peer = %broker, group = &**group, %error, "the members of a group are not known");
                return false;
            }
        };
        let is_divided = self.other_members.record(group, &members);
        if is_divided && members.iter().any(|id| **id == *self.client_id) {
            self.unregister_at(broker, &BTreeSet::from([ClientGroup::Consumer(group.clone())]), deadline)
                .await;
        }
        !is_divided
    }

    async fn send_heartbeat(&self, broker: &Peer, heartbeat: Heartbeat) -> Confirmation {
        let body = heartbeat.to_json();
        self.send(broker, &heartbeat, body, RequestDeadline::after(REQUEST_TIMEOUT)).await
    }

    /// Sends a heartbeat to `broker` to see whether it responds. The status does not matter: every broker and proxy
    /// responds at once, whatever the client is authorised to do. The failure is not logged.
    pub(crate) async fn probe(&self, broker: &Peer, deadline: RequestDeadline) -> Result<(), TransportError> {
        let heartbeat = self.heartbeat();
        let request = heartbeat.request(heartbeat.to_json());
        self.transport.call(broker, request, control(deadline)).await.map(drop)
    }

    /// Whether a message could be lost with the connection to `broker`: nothing was received for longer than [`MAX_SILENCE`], or the last
    /// connection was lost before its first response, although the broker had responded before.
    pub(crate) fn is_doubtful(&self, broker: &Peer) -> bool {
        self.transport.needs_check(broker, MAX_SILENCE)
    }

    /// Checks such a connection with a heartbeat. Without a response by `deadline`, the next request opens another one.
    pub(crate) async fn check_connection(&self, broker: &Peer, deadline: RequestDeadline) {
        let heartbeat = self.heartbeat();
        let request = heartbeat.request(heartbeat.to_json());
        self.transport.check_connection(broker, request, MAX_SILENCE, deadline).await;
    }

    /// Unregisters `groups` at all brokers at the same time, until `deadline`. Returns the number of brokers that have
    /// confirmed it.
    pub(crate) async fn unregister(&self, groups: BTreeSet<ClientGroup>, deadline: RequestDeadline) -> usize {
        let deadline = deadline.capped(REQUEST_TIMEOUT);
        let mut brokers = JoinSet::new();
        for broker in self.masters() {
            let (registration, groups) = (self.clone(), groups.clone());
            brokers.spawn(async move { registration.unregister_at(&broker, &groups, deadline).await });
        }
        let mut confirmed = 0;
        // A request is cancelled if the runtime ends.
        while let Some(is_confirmed) = brokers.join_next().await {
            confirmed += usize::from(is_confirmed.unwrap_or(false));
        }
        self.reply_connections.forget();
        confirmed
    }

    /// Makes sure that `brokers` can pass replies on to this client, which has a producer of `group`.
    pub(crate) async fn register_for_replies(
        &self,
        group: &Arc<str>,
        brokers: impl IntoIterator<Item = Peer>,
    ) {
        let _turn = self.reply_connections.turn().await;
        let unknown = |broker: &Peer| !self.reply_connections.is_current(&self.transport, broker);
        let registered = brokers.into_iter().filter(unknown).map(|broker| async move {
            let groups = BTreeSet::from([ClientGroup::Producer(group.clone())]);
            self.unregister_at(&broker, &groups, RequestDeadline::after(REQUEST_TIMEOUT)).await;
            if self.send_heartbeat(&broker, self.heartbeat()).await == Confirmation::Confirmed {
                self.reply_connections.record(&self.transport, broker);
            }
        });
        join_all(registered).await;
    }

    /// Unregisters `groups` at `broker`, one after the other, until one fails.
    async fn unregister_at(
        &self,
        broker: &Peer,
        groups: &BTreeSet<ClientGroup>,
        deadline: RequestDeadline,
    ) -> bool {
        for group in groups {
            let (producer_group, consumer_group) = match group {
                ClientGroup::Producer(group) => (self.routes.namespace().qualify(group), "".into()),
                ClientGroup::Consumer(group) => ("".into(), self.routes.namespace().qualify(group)),
            };
            let unregister =
                Unregister { client_id: Cow::Borrowed(&self.client_id), producer_group, consumer_group };
            if self.send(broker, &unregister, Bytes::new(), deadline).await != Confirmation::Confirmed {
                return false;
            }
        }
        !groups.is_empty()
    }

    /// A heartbeat with the producer groups. It does not change the consumer groups at a broker.
    fn heartbeat(&self) -> Heartbeat {
        let (groups, namespace) = (self.members.groups(), self.routes.namespace());
        Heartbeat {
            client_id: self.client_id.as_ref().into(),
            producer_data_set: groups
                .iter()
                .map(|group| ProducerData { group_name: namespace.qualify(group).into_owned() })
                .collect(),
            ..Heartbeat::default()
        }
    }

    /// Sends a request to `broker` and logs a failure.
    async fn send<O: Operation>(
        &self,
        broker: &Peer,
        operation: &O,
        body: Bytes,
        deadline: RequestDeadline,
    ) -> Confirmation {
        match operation::call(&self.transport, broker, operation, body, control(deadline)).await {
            Ok(_) => Confirmation::Confirmed,
            Err(OperationError::Transport(error)) => {
                self.log.record_request(&error);
                let is_silent = matches!(error.kind(), TransportErrorKind::DeadlineExpired);
                if is_silent { Confirmation::Silent } else { Confirmation::Failed }
            }
            Err(OperationError::Answer { code: Code(status), remark }) => {
                let Code(request) = O::CODE;
                tracing::warn!(peer = %broker, request, status, %remark, "a broker has refused a notice");
                Confirmation::Failed
            }
            Err(
                OperationError::Unreadable { .. }
                | OperationError::Silent { .. }
                | OperationError::NoRetryQueues { .. }
                | OperationError::Unsupported(_)
                | OperationError::LocalProxy { .. }
                | OperationError::NoNameServerList { .. },
            ) => Confirmation::Failed,
        }
    }
}

/// The options of a request that does not wait behind messages.
pub(crate) fn control(deadline: RequestDeadline) -> CallOptions {
    let mut options = CallOptions::from(deadline);
    options.class = Class::Control;
    options
}

/// The timeout of a request. Java clients use the same value (`mqClientApiTimeout`).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a connection may be silent before it counts as doubtful. The shortest idle limits of load balancers in common use are 50 s
/// (examples of HAProxy) and 60 s (AWS, nginx). Heartbeats are answered every 30 s, so only a connection that missed one is silent for longer.
const MAX_SILENCE: Duration = Duration::from_secs(45);
