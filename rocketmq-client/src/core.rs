//! What all producers and consumers of a client share.

pub(crate) mod health;
pub(crate) mod inbound;
mod namespace_fields;
pub(crate) mod registration;
mod settings;
mod shutdown;
pub(crate) mod trace;

use std::{collections::BTreeSet, net::IpAddr, slice, sync::Arc, time::Duration};

use rocketmq_transport::{RequestDeadline, Transport, TransportConfig};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

pub use self::shutdown::ShutdownReport;
use self::{
    health::{HealthMonitor, send_heartbeats},
    inbound::{
        BrokerRequests,
        replies::PendingReplies,
        transaction_checks::{CheckFunction, Decisions, TransactionChecker, TransactionCheckers},
    },
    registration::{
        ClientGroup, Registration, ReplyConnections,
        group_members::GroupMembers,
        members::{ClientMember, ClientMembers},
        subscriptions::Subscription,
    },
    shutdown::{ClientConsumers, drain, stop},
    trace::MessageTrace,
};
pub(crate) use self::{
    registration::control,
    settings::ClientSettings,
    shutdown::{DrainedConsumer, Shutdown},
};
use crate::{
    address::identity,
    cluster::{
        read_limits::ReadLimits,
        routes::{NameServers, Routes},
    },
    error::build::BuildError,
    message::UniqueKeys,
    observe::{Propagation, log::FailureLogger},
    runtime::{
        tasks::{BackgroundTasks, RestartableTask},
        time::until,
    },
};

/// The parts of a client that all its producers share. The drop of the last reference ends all tasks and connections.
#[derive(Debug)]
pub(crate) struct ClientCore {
    pub(crate) transport: Transport,
    pub(crate) config: TransportConfig,
    pub(crate) routes: Routes,
    pub(crate) brokers: HealthMonitor,
    pub(crate) log: FailureLogger,
    pub(crate) reads: ReadLimits,
    pub(crate) trace: Option<Arc<MessageTrace>>,
    pub(crate) propagation: Propagation,
    /// The address of this machine.
    pub(crate) address: IpAddr,
    members: ClientMembers,
    pub(crate) consumers: ClientConsumers,
    pub(crate) group_members: GroupMembers,
    transaction_checkers: TransactionCheckers,
    pub(crate) replies: PendingReplies,
    pub(crate) registration: Registration,
    pub(crate) tasks: BackgroundTasks,
    heartbeats: RestartableTask,
    route_refresh: RestartableTask,
    shutdown: Shutdown,
    _stop_on_drop: DropGuard,
}

impl ClientCore {
    /// Creates a client. Opens no connection and starts no task.
    ///
    /// # Errors
    ///
    /// The first invalid setting.
    pub(crate) fn new(settings: ClientSettings) -> Result<Self, BuildError> {
        let (name_servers, config) = (settings.checked_name_servers()?, settings.transport.clone());
        let (addresses, namespace) = (settings.checked_addresses()?, settings.checked_namespace()?);
        let reads = ReadLimits::new(settings.max_reads_per_broker);
        let (trace_topic, propagation) = (settings.checked_trace_topic()?, settings.propagation);
        let requests = BrokerRequests { namespace: namespace.clone(), ..BrokerRequests::default() };
        let BrokerRequests {
            transaction_checkers, replies, subscriptions, other_members, group_members, ..
        } = requests.clone();
        let transport = settings.build_transport(requests)?;
        let tasks = BackgroundTasks::new(transport.clone());
        let log = FailureLogger::new(transport.clone(), addresses.clone(), tasks.clone());
        let servers = NameServers::new(transport.clone(), name_servers);
        let routes = Routes::new(servers, addresses, namespace, tasks.clone(), log.clone());
        let (address, members) = (identity::local_address(), ClientMembers::default());
        let trace = trace_topic.map(|topic| {
            let (transport, keys) = (transport.clone(), UniqueKeys::at(address));
            Arc::new(MessageTrace::new(topic, transport, routes.clone(), tasks.clone(), keys))
        });
        let registration = Registration {
            transport: transport.clone(),
            routes: routes.clone(),
            members: members.clone(),
            subscriptions,
            other_members,
            log: log.clone(),
            reply_connections: ReplyConnections::default(),
            client_id: identity::client_id(address).into(),
        };
        Ok(Self {
            transport,
            config,
            brokers: HealthMonitor::new(registration.clone(), routes.clone(), tasks.clone()),
            routes,
            log,
            reads,
            trace,
            propagation,
            address,
            members,
            consumers: ClientConsumers::default(),
            group_members,
            transaction_checkers,
            replies,
            registration,
            heartbeats: RestartableTask::default(),
            route_refresh: RestartableTask::default(),
            shutdown: Shutdown::default(),
            _stop_on_drop: tasks.stop_on_drop(),
            tasks,
        })
    }

    /// Adds a producer of `group`. Heartbeats register the group from now on.
    pub(crate) fn join(&self, group: Arc<str>) -> ClientMember {
        self.members.join(group)
    }

    /// Answers the transaction checks for a producer, from its own decisions or with `check`, until the returned reference is dropped.
    pub(crate) fn add_transaction_checker(
        &self,
        member: &ClientMember,
        check: Option<CheckFunction>,
    ) -> Arc<TransactionChecker> {
        self.transaction_checkers.add(TransactionChecker {
            member: member.clone(),
            namespace: self.routes.namespace().clone(),
            transport: self.transport.clone(),
            log: self.log.clone(),
            trace: self.trace.clone(),
            check,
            decisions: Decisions::default(),
        })
    }

    /// Removes a producer that was dropped, and unregisters its group in the background.
    pub(crate) fn leave(&self, member: &ClientMember) {
        if self.members.leave(member) {
            self.unregister(ClientGroup::Producer(member.group().clone()));
        }
    }

    /// Adds the subscription of a consumer. Heartbeats register it from now on.
    pub(crate) fn subscribe(&self, subscription: Subscription) -> Result<Arc<Subscription>, BuildError> {
        self.group_members.add_other(subscription, &self.registration.subscriptions)
    }

    /// Removes the subscription of a consumer, and unregisters its group in the background.
    pub(crate) fn unsubscribe(&self, subscription: &Arc<Subscription>) {
        if self.registration.subscriptions.remove(subscription) {
            self.unregister(ClientGroup::Consumer(subscription.group.clone()));
        }
    }

    fn unregister(&self, group: ClientGroup) {
        let registration = self.registration.clone();
        self.tasks.spawn(async move {
            registration.unregister(BTreeSet::from([group]), RequestDeadline::never()).await;
        });
    }

    /// Starts the heartbeats and the regular lookups unless they are running. Each use of the client calls this.
    #[inline]
    pub(crate) fn ensure_running(&self) {
        let heartbeats =
            || send_heartbeats(self.registration.clone(), self.brokers.clone(), self.config.min_silence);
        self.tasks.ensure_running(&self.heartbeats, heartbeats);
        self.tasks.ensure_running(&self.route_refresh, || self.routes.clone().keep_fresh());
    }

    /// Shuts the client down with all its producers: accepts no more operations, waits up to `bound` for those in
    /// progress, unregisters all groups and closes the connections.
    pub(crate) async fn shut_down(&self, bound: Duration) -> ShutdownReport {
        let deadline = RequestDeadline::after(bound);
        let shut_down = async {
            let (consumers, handlers) = self.consumers.drain(bound);
            let leave = async {
                // Handlers may send until they end.
                until(deadline.at(), handlers).await;
                let mut report = drain(&self.members.close(), deadline).await;
                report.unregistered =
                    self.registration.unregister(self.registration.groups(), deadline).await;
                report
            };
            // Consumers return their messages meanwhile.
            let (report, ()) = tokio::join!(leave, self.tasks.finish(deadline));
            let mut report = report.with(consumers).await;
            // The messages of handlers that were stopped.
            self.tasks.finish(deadline).await;
            if let Some(trace) = &self.trace {
                until(deadline.at(), trace.flush()).await;
            }
            self.tasks.stop().await;
            report.transport = self.transport.close(deadline.remaining(Instant::now())).await;
            self.log.flush();
            report
        };
        let cut_short = async {
            let (consumers, _) = self.consumers.drain(Duration::ZERO);
            let report = stop(&self.members.close()).with(consumers).await;
            ShutdownReport { transport: self.transport.close(Duration::ZERO).await, ..report }
        };
        let report = self.shutdown.run(deadline, shut_down, cut_short).await;
        ShutdownReport { unconfirmed_commits: self.transaction_checkers.unconfirmed_commits(), ..report }
    }

    /// Shuts one producer down: accepts no more operations, waits up to `bound` for those in progress, and unregisters
    /// the group unless another producer has it.
    pub(crate) async fn shut_down_member(
        &self,
        member: &ClientMember,
        shutdown: &Shutdown,
        bound: Duration,
    ) -> ShutdownReport {
        let (members, deadline) = (slice::from_ref(member), RequestDeadline::after(bound));
        let shut_down = async {
            let mut report = drain(members, deadline).await;
            if self.members.leave(member) {
                let groups = BTreeSet::from([ClientGroup::Producer(member.group().clone())]);
                report.unregistered = self.registration.unregister(groups, deadline).await;
            }
            report
        };
        shutdown.run(deadline, shut_down, async { stop(members) }).await
    }
}
