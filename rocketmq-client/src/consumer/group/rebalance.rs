//! A member's main task, which calculates its share from routes and member lists. `group.rs` starts it.
//!
//! The *share* is the set of queues that this member should read. Each member of a group calculates its own,
//! so the shares only fit together if all members divide the same queues among the same members.
//!
//! 1. A task for each topic reports the route, which lists the queues and the servers.
//! 2. A [`Membership`] task for each server registers the member there, and reports the list of members.
//! 3. The [`Rebalancer`] receives both as [`ClusterUpdate`]s, and divides each topic that has changed.
//! 4. A [`BrokerAssignment`] task for each broker gets the changes of the share, and takes or releases
//!    queues.
//!
//! The main task owns all of these tasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    sync::Arc,
};

use rocketmq_transport::Peer;
use tokio::{
    sync::{Notify, mpsc},
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{
    allocation::{merged_members, share, sorted_queues},
    assignment::{BrokerAssignment, Change, PendingQueue},
    member::{Member, Presence},
    membership::{Listing, Membership, request_mode},
    operators::sampling,
    routes,
};
use crate::{
    address::identity::hands_over,
    consumer::{
        error::ReceiveError,
        fetch::{buffer::LOCK_LIFE, fetcher::Topic},
        long_poll::{POLL_PAUSES, report_failure},
        status::monitor::{AfterResponse, SourceMonitor},
    },
    message::queue::MessageQueue,
    protocol::route::{BrokerData, TopicRoute},
    runtime::{futures::boxed, tasks::joined},
};

/// Keeps the member in its group until the close. Then the member finishes, commits, unlocks and leaves, in
/// this order.
pub(super) async fn run(member: Arc<Member>) {
    let (updates, mut received) = mpsc::unbounded_channel();
    let mut watchers = JoinSet::new();
    for topic in 0..member.fetcher.topics.len() {
        watchers.spawn(boxed(request_mode::watch(Arc::clone(&member), topic)));
        let has_route = Arc::new(Notify::new());
        watchers.spawn(boxed(store_start(Arc::clone(&member), topic, Arc::clone(&has_route))));
        let updates = updates.clone();
        watchers.spawn(boxed(routes::follow(Arc::clone(&member), topic, move |route| {
            has_route.notify_one();
            drop(updates.send(ClusterUpdate::Route(topic, route)));
        })));
    }
    watchers.spawn(boxed(sampling::run(Arc::clone(&member))));
    watchers.spawn(boxed(Arc::clone(&member).stop_handlers_in_time()));
    watchers.spawn(boxed(Arc::clone(&member).watch_members()));
    let mut rebalancer = Rebalancer::new(Arc::clone(&member), updates);
    rebalancer.adopt();
    while let Some(Some(update)) = member.fetcher.closing.run_until_cancelled(received.recv()).await {
        rebalancer.apply(update, &mut received);
    }
    member.close(None);
    // The member stays in the group until its queues are released, or the others could take them before the
    // last commits. It also keeps dividing, so that a member that joins meanwhile waits no longer than for
    // any other hand-over.
    rebalancer.stays_in_group.close();
    loop {
        tokio::select! {
            () = rebalancer.stays_in_group.wait() => break,
            Some(update) = received.recv() => rebalancer.apply(update, &mut received),
        }
    }
    // Dropping a `Server` cancels a token, upon which its membership task unregisters.
    let listed = mem::take(&mut rebalancer.servers).into_keys().collect::<BTreeSet<_>>();
    let release = async {
        // Only a task that repeats a commit is still running.
        while let Some(ended) = rebalancer.assignment_tasks.join_next().await {
            joined(ended);
        }
        // The last commits have ended, so another member may now use the offset file of a broadcast.
        member.close_file();
    };
    let leave = async {
        let mut has_left = true;
        while let Some(ended) = rebalancer.memberships.join_next().await {
            has_left &= match joined(ended) {
                // A server that has left the routes may be gone for good, and no member asks that server for
                // the list.
                Some((peer, is_confirmed)) => is_confirmed || !listed.contains(&peer),
                // The task was aborted, so nothing confirms the unregistration.
                None => false,
            };
        }
        member.state().has_left = has_left;
    };
    tokio::join!(release, leave);
    member.fetcher.store.flush().await;
    // The handlers of released queues may still run. They no longer delay another member.
    member.fetcher.stopping.run_until_cancelled(member.fetcher.deliveries.handlers.wait()).await;
}

/// Stores a new group's start position in the topic with this index, even if the member is not assigned any
/// of its queues yet.
async fn store_start(member: Arc<Member>, topic: usize, has_route: Arc<Notify>) {
    let mut pauses = POLL_PAUSES;
    // The first route also starts the registration, so the offsets are read concurrently with it. The
    // registration creates the group at the brokers, usually before the first commit would have to.
    has_route.notified().await;
    // The error is not reported here, because the pulls report a broker that fails.
    while member.fetcher.topics[topic].start.decide().await.is_err() {
        sleep(pauses.next()).await;
    }
}

/// A report to the main task that may change the share.
enum ClusterUpdate {
    /// The current route of the topic with this index.
    Route(usize, Arc<TopicRoute>),
    /// The member list that this server returned.
    Listed(Peer, Listing),
}

/// The state of the main task.
struct Rebalancer {
    member: Arc<Member>,
    updates: mpsc::UnboundedSender<ClusterUpdate>,
    topics: Vec<TopicView>,
    servers: BTreeMap<Peer, Server>,
    /// Each task returns its server, and whether that server has confirmed the unregistration.
    memberships: JoinSet<(Peer, bool)>,
    /// The channel to the task of each broker, by the name of the broker.
    assignments: BTreeMap<Arc<str>, mpsc::UnboundedSender<Vec<Change>>>,
    /// The assignment task of each broker.
    assignment_tasks: JoinSet<()>,
    /// Each assignment task has a token for as long as a closed member must stay in its group.
    stays_in_group: TaskTracker,
}

/// What the member knows about one topic, and its share of that topic.
#[derive(Default)]
struct TopicView {
    route: Option<Arc<TopicRoute>>,
    queues: Vec<MessageQueue>,
    /// When the topic's queues last changed. The first route does not count as a change.
    queues_changed_at: Option<Instant>,
    /// The masters and replicas at which the member registers. Java asks a replica for the members while its
    /// master is down.
    servers: BTreeSet<Peer>,
    /// For each broker, the server whose member list is used for the rebalance.
    listers: Vec<(Peer, SourceMonitor)>,
    /// The members and queues at the last rebalance.
    divided: Option<(Vec<String>, Vec<MessageQueue>)>,
    share: BTreeSet<MessageQueue>,
}

/// A master, replica or proxy at which the member registers.
struct Server {
    /// The latest member list or error. `None` until the first request completes.
    listing: Option<Listing>,
    /// Makes the server's membership task unregister and exit.
    _leave_on_drop: DropGuard,
}

impl Server {
    const fn members(&self) -> Option<&Vec<String>> {
        if let Some(Listing::Members(members)) = &self.listing { Some(members) } else { None }
    }
}

impl Rebalancer {
    fn new(member: Arc<Member>, updates: mpsc::UnboundedSender<ClusterUpdate>) -> Self {
        let topics = member.fetcher.topics.iter().map(|_| TopicView::default()).collect();
        Self {
            member,
            updates,
            topics,
            servers: BTreeMap::new(),
            memberships: JoinSet::new(),
            assignments: BTreeMap::new(),
            assignment_tasks: JoinSet::new(),
            stays_in_group: TaskTracker::new(),
        }
    }

    /// Takes over the queues of an earlier main task whose runtime has shut down. They form the share until
    /// the first rebalance.
    fn adopt(&mut self) {
        for queue in self.member.fetcher.queues(|_| true) {
            // An empty list of changes starts the task of the broker, which continues the queues there.
            self.send(Arc::clone(queue.name.shared_broker()), Vec::new());
            self.topics[queue.id.topic].share.insert(queue.name);
        }
    }

    /// Applies `first` and the updates that are `waiting` behind it. A rebalance visits all topics, so one
    /// for each topic's route would take quadratic time.
    fn apply(&mut self, first: ClusterUpdate, waiting: &mut mpsc::UnboundedReceiver<ClusterUpdate>) {
        let mut has_changed = false;
        for update in iter::once(first).chain(iter::from_fn(|| waiting.try_recv().ok())) {
            has_changed |= match update {
                ClusterUpdate::Route(index, route) => self.set_route(index, route),
                ClusterUpdate::Listed(peer, listing) => self.set_listing(&peer, listing),
            };
        }
        if has_changed {
            self.rebalance();
        }
    }

    /// Records the route of the topic with this index. Returns whether the route is new.
    fn set_route(&mut self, index: usize, route: Arc<TopicRoute>) -> bool {
        let view = &mut self.topics[index];
        let topic = &self.member.fetcher.topics[index];
        if let Some(known) = &view.route
            && Arc::ptr_eq(known, &route)
        {
            // The cached route is reported again at each check.
            return false;
        }
        let server = |broker: &BrokerData, id| {
            let (_, peer) = self.member.client.routes.reader(&topic.name, &broker.broker_name, id)?;
            Some(peer)
        };
        let lister = |broker: &BrokerData| {
            let peer = server(broker, BrokerData::MASTER)?;
            let monitor = topic.monitor.source(&broker.broker_name.as_str().into());
            Some((peer, monitor))
        };
        let brokers = route.broker_datas.iter();
        view.listers = brokers.clone().filter_map(lister).collect();
        let servers =
            brokers.flat_map(|broker| broker.broker_addrs.keys().filter_map(|id| server(broker, *id)));
        let old_servers = mem::replace(&mut view.servers, servers.collect());
        // `server` reads the cache of routes, which may have changed between the calls. Each lister must be
        // among the servers, because `report` and `divide` look its listing up there.
        view.servers.extend(view.listers.iter().map(|(peer, _)| peer.clone()));
        let before = mem::replace(&mut view.queues, sorted_queues(&topic.name, &route));
        if view.route.is_some() && before != view.queues {
            // The other members keep their old shares until their own next lookups.
            view.queues_changed_at = Some(Instant::now());
        }
        view.route = Some(route);
        // This visits all topics too, and most routes name only the servers of other topics.
        if !view.servers.is_superset(&old_servers)
            || view.servers.iter().any(|peer| !self.servers.contains_key(peer))
        {
            self.follow_servers();
        }
        // The monitors are new, so replay the servers' latest listings to them.
        for (peer, monitor) in &self.topics[index].listers {
            self.report(peer, monitor);
        }
        true
    }

    /// Joins the group at new servers, and leaves it at servers that are no longer in any route.
    fn follow_servers(&mut self) {
        while let Some(ended) = self.memberships.try_join_next() {
            joined(ended);
        }
        let peers: BTreeSet<_> = self.topics.iter().flat_map(|view| &view.servers).collect();
        self.servers.retain(|peer, _| peers.contains(peer));
        self.member.state().notices.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            self.servers.entry(peer.clone()).or_insert_with(|| {
                let notice = Arc::clone(self.member.state().notices.entry(peer.clone()).or_default());
                let leave = CancellationToken::new();
                let updates = self.updates.clone();
                let peer = peer.clone();
                let membership = Membership::new(Arc::clone(&self.member), peer.clone());
                let server = Server { listing: None, _leave_on_drop: leave.clone().drop_guard() };
                self.memberships.spawn(boxed(async move {
                    let report = |listing| drop(updates.send(ClusterUpdate::Listed(peer.clone(), listing)));
                    let is_confirmed = membership.run(notice, leave, report).await;
                    (peer, is_confirmed)
                }));
                server
            });
        }
    }

    /// Records what the server `peer` has said. Returns whether this is its first listing, or the members
    /// have changed.
    fn set_listing(&mut self, peer: &Peer, listing: Listing) -> bool {
        // The server may have left the routes while its listing was on the way.
        let Some(server) = self.servers.get_mut(peer) else { return false };
        let before = server.members().cloned();
        let has_failed = matches!(listing, Listing::Failed(_));
        let is_first = server.listing.replace(listing).is_none();
        let has_changed = before.as_ref() != server.members();
        for (view, topic) in self.topics.iter().zip(&self.member.fetcher.topics) {
            for (_, monitor) in view.listers.iter().filter(|(lister, _)| lister == peer) {
                self.report(peer, monitor);
                // A server that fails may have moved. A new member has a fresh route, and all members must
                // divide the same queues.
                if has_failed || (has_changed && !is_first) {
                    self.member.client.routes.request_refresh(&topic.name);
                }
            }
        }
        is_first || has_changed
    }

    /// Passes the last listing of `peer` to `monitor`, as a response or as a failure.
    fn report(&self, peer: &Peer, monitor: &SourceMonitor) {
        let error = match &self.servers[peer].listing {
            None => return,
            Some(Listing::Members(_) | Listing::Incomplete) => {
                monitor.positioned();
                if monitor.listed() == AfterResponse::RefusalEnded {
                    // A refusal that is over must not end the next run.
                    drop(self.member.fetcher.window.take_failure());
                }
                if self.member.is_broadcast() {
                    // A broadcasting member reads no further lists, which must not make the broker look
                    // silent.
                    monitor.rest();
                }
                return;
            }
            Some(Listing::NoSuchGroup) => ReceiveError::NoSuchGroup {
                broker: Arc::clone(&monitor.broker),
                group: Arc::clone(&self.member.group),
            },
            Some(Listing::Failed(error)) => ReceiveError::at(&monitor.broker, error.clone()),
        };
        report_failure(error, monitor, &self.member.fetcher.window);
    }

    /// Divides each topic whose members or queues have changed, and passes the changes to the tasks of the
    /// brokers.
    fn rebalance(&mut self) {
        let member = Arc::clone(&self.member);
        let mut changes = BTreeMap::<_, Vec<_>>::new();
        let mut add = |queue: &MessageQueue, change| {
            changes.entry(Arc::clone(queue.shared_broker())).or_default().push(change)
        };
        for (index, (view, topic)) in self.topics.iter_mut().zip(&member.fetcher.topics).enumerate() {
            let Some(share) = view.divide(&member, topic, &self.servers) else { continue };
            for queue in view.share.difference(&share) {
                // A reset that waits for this queue would be outdated when the queue comes back.
                member.fetcher.update(|buffer| buffer.cancel_move(queue));
                add(queue, Change::GiveUp(queue.clone()));
            }
            for queue in share.difference(&view.share) {
                let pending = PendingQueue::new(&member, queue.clone(), index);
                add(queue, Change::Take(Box::new(pending.after_route_change(view.queues_changed_at))));
            }
            view.share = share;
            member.metrics[index].rebalanced();
        }
        // Acquiring a queue depends on the siblings, and pulling depends on its buffer capacity. The broker
        // tasks may run immediately on another thread, so set both before sending the changes.
        self.record_siblings();
        self.divide_buffer();
        for (broker, changes) in changes {
            self.send(broker, changes);
        }
        // The retry topic comes last. It may not exist yet, so the start does not wait for it.
        let subscribed = &self.topics[..member.subscribed().count()];
        // The new queues have their monitors by now, so a start that sees this flag waits for these queues.
        member.is_divided.send_replace(subscribed.iter().all(|view| view.divided.is_some()));
    }

    /// Passes `changes` to the task of `broker`, which the first call starts.
    fn send(&mut self, broker: Arc<str>, changes: Vec<Change>) {
        let assignment = self.assignments.entry(broker).or_insert_with_key(|broker| {
            let (sender, receiver) = mpsc::unbounded_channel();
            let assignment = BrokerAssignment::new(
                Arc::clone(&self.member),
                Arc::clone(broker),
                self.stays_in_group.token(),
            );
            self.assignment_tasks.spawn(boxed(assignment.run(receiver)));
            sender
        });
        // The task has ended if the member is closed.
        drop(assignment.send(changes));
    }

    /// Divides the buffer's capacity among the queues of the share.
    fn divide_buffer(&self) {
        let own: BTreeSet<_> = self.topics.iter().flat_map(|view| &view.share).cloned().collect();
        let fetcher = &self.member.fetcher;
        let all = self.topics.iter().map(|view| view.queues.len()).sum::<usize>();
        fetcher.update(|buffer| buffer.divide_among(own.len()));
        // Idle long polls must leave capacity for queues that the member may be assigned later, and for
        // queues with a backlog.
        fetcher.window.set_requesters(own.len().max((2 * all).min(fetcher.window.limits.messages)));
        self.member.state().share = own;
    }

    /// Updates the *siblings*: the other members that use advisory locks. A member that has left is
    /// remembered until its locks have expired.
    fn record_siblings(&self) {
        let members = self.topics.iter().flat_map(|view| &view.divided).flat_map(|(members, _)| members);
        let siblings = &mut self.member.state().siblings;
        // Each sibling counts as gone, unless it is listed below.
        siblings.retain(|_, presence| {
            let since = match *presence {
                Presence::Listed => Instant::now(),
                Presence::MissingSince(since) => since,
            };
            *presence = Presence::MissingSince(since);
            since.elapsed() < LOCK_LIFE
        });
        siblings.extend(
            members
                .filter(|id| hands_over(id) && **id != self.member.id)
                .map(|id| (id.clone(), Presence::Listed)),
        );
    }
}

impl TopicView {
    /// The new share. `None` keeps the old one: members and queues are unchanged, the members are not known
    /// yet, or the strategy has panicked.
    fn divide(
        &mut self,
        member: &Member,
        topic: &Topic,
        servers: &BTreeMap<Peer, Server>,
    ) -> Option<BTreeSet<MessageQueue>> {
        let listers = self.listers.iter().map(|(peer, _)| &servers[peer]);
        // The other members may ask any broker for the list, so this member registers at each broker before
        // it takes its first queue.
        if self.divided.is_none() && listers.clone().any(|server| server.listing.is_none()) {
            return None;
        }
        let mut members = merged_members(listers.filter_map(Server::members));
        if members.is_empty() {
            // No server has a complete list at the moment. That is no evidence that anyone has left.
            let (last_members, _) = self.divided.as_ref()?;
            members.clone_from(last_members);
        }
        if let Some((known, queues)) = &self.divided
            && *known == members
            && *queues == self.queues
        {
            return None;
        }
        let share = if member.is_broadcast() {
            // Each broadcasting member reads all queues.
            self.queues.iter().cloned().collect()
        } else {
            share(
                &member.group,
                &*member.settings.strategy,
                member.client.routes.namespace(),
                &member.id,
                &members,
                &self.queues,
            )?
        };
        log_division(member, topic, members.len(), self.queues.len(), share.len());
        self.divided = Some((members, self.queues.clone()));
        Some(share)
    }
}

fn log_division(member: &Member, topic: &Topic, members: usize, queues: usize, own: usize) {
    let group = &*member.group;
    let name = &*topic.name;
    // The retry topic usually has one queue, so most members get no queue there.
    let is_spare = own == 0 && members > queues && queues > 0 && !topic.settings.is_optional;
    // A deployment rebalances for each member that joins or leaves, so warn only once.
    if is_spare && member.client.log.is_first_of("spare member", &format!("{group} {name}")) {
        tracing::warn!(
            event = "member_without_queues",
            group,
            topic = name,
            members,
            queues,
            "the group has more members than the topic has queues: this member is assigned none"
        );
    } else {
        tracing::info!(group, topic = name, members, queues, own, "the queues of a topic were divided");
    }
}
