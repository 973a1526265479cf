//! The main task of a member: from routes and lists of members to its share.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use rocketmq_transport::Peer;
use tokio::{sync::mpsc, task::JoinSet, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    claim::Claim,
    division::{merged_members, share, sorted_queues},
    keeper::{Change, Keeper},
    lease::LOCK_LIFE,
    member::Member,
    membership::{Listing, Membership},
    request_mode, routes, sampling,
    topic::GroupTopic,
};
use crate::{
    address::identity::hands_over,
    consumer::{error::ReceiveError, long_poll::report_failure, monitor::SourceMonitor},
    message::queue::MessageQueue,
    protocol::route::{BrokerData, TopicRoute},
    runtime::tasks::joined,
};

/// Keeps the member in its group until it closes. Then it finishes, commits, unlocks and leaves, in this order.
pub(super) async fn run(member: Arc<Member>) {
    let (events, mut received) = mpsc::unbounded_channel();
    let mut watchers = JoinSet::new();
    for (index, topic) in member.topics.iter().enumerate() {
        watchers.spawn(request_mode::watch(Arc::clone(&member), Arc::clone(topic)));
        watchers.spawn(sampling::run(Arc::clone(&member), Arc::clone(topic)));
        let events = events.clone();
        watchers.spawn(routes::follow(Arc::clone(&member), Arc::clone(topic), move |route| {
            drop(events.send(Event::Route(index, route)))
        }));
    }
    let mut rebalancer = Rebalancer::new(Arc::clone(&member), events);
    while let Some(Some(event)) = member.closing.run_until_cancelled(received.recv()).await {
        rebalancer.apply(event);
    }
    member.close(None);
    // Another member may join meanwhile, and waits no longer than for any other hand-over.
    loop {
        tokio::select! {
            ended = rebalancer.keeper_tasks.join_next() => if ended.map(joined).is_none() { break },
            Some(event) = received.recv() => rebalancer.apply(event),
        }
    }
    if let Some(file) = &member.file {
        file.close();
    }
    rebalancer.servers.clear();
    let mut has_left = true;
    while let Some(ended) = rebalancer.memberships.join_next().await {
        has_left &= joined(ended) == Some(true);
    }
    member.state().report.left = has_left;
}

enum Event {
    /// With the index of its topic.
    Route(usize, Arc<TopicRoute>),
    Listed(Peer, Listing),
}

struct Rebalancer {
    member: Arc<Member>,
    events: mpsc::UnboundedSender<Event>,
    topics: Vec<TopicView>,
    servers: BTreeMap<Peer, Server>,
    memberships: JoinSet<bool>,
    keepers: BTreeMap<Arc<str>, mpsc::UnboundedSender<Vec<Change>>>,
    keeper_tasks: JoinSet<()>,
}

#[derive(Default)]
struct TopicView {
    route: Option<Arc<TopicRoute>>,
    queues: Vec<MessageQueue>,
    /// Masters and replicas. Java asks a replica for the members while its master is down.
    servers: BTreeSet<Peer>,
    /// The server of each broker whose list counts.
    listers: Vec<(Peer, SourceMonitor)>,
    /// The members and queues of the last division.
    divided: Option<(Vec<String>, Vec<MessageQueue>)>,
    share: BTreeSet<MessageQueue>,
}

struct Server {
    /// `None` until its first request has ended.
    listing: Option<Listing>,
    _leave_on_drop: DropGuard,
}

impl Server {
    const fn members(&self) -> Option<&Vec<String>> {
        if let Some(Listing::Members(members)) = &self.listing { Some(members) } else { None }
    }
}

impl Rebalancer {
    fn new(member: Arc<Member>, events: mpsc::UnboundedSender<Event>) -> Self {
        let topics = member.topics.iter().map(|_| TopicView::default()).collect();
        Self {
            member,
            events,
            topics,
            servers: BTreeMap::new(),
            memberships: JoinSet::new(),
            keepers: BTreeMap::new(),
            keeper_tasks: JoinSet::new(),
        }
    }

    fn apply(&mut self, event: Event) {
        let has_changed = match event {
            Event::Route(index, route) => self.set_route(index, route),
            Event::Listed(peer, listing) => self.set_listing(&peer, listing),
        };
        if has_changed {
            self.rebalance();
        }
    }

    /// Returns whether it is a new one.
    fn set_route(&mut self, index: usize, route: Arc<TopicRoute>) -> bool {
        let (view, topic) = (&mut self.topics[index], &self.member.topics[index]);
        if view.route.as_ref().is_some_and(|known| Arc::ptr_eq(known, &route)) {
            return false;
        }
        let server = |broker: &BrokerData, id| {
            Some(self.member.client.routes.reader(&topic.name, &broker.broker_name, id)?.1)
        };
        let lister = |broker: &BrokerData| {
            Some((
                server(broker, BrokerData::MASTER)?,
                topic.fetcher.monitor.source(&broker.broker_name.as_str().into()),
            ))
        };
        let brokers = route.broker_datas.iter();
        view.listers = brokers.clone().filter_map(lister).collect();
        view.servers = brokers
            .flat_map(|broker| broker.broker_addrs.keys().filter_map(|id| server(broker, *id)))
            .collect();
        view.servers.extend(view.listers.iter().map(|(peer, _)| peer.clone()));
        (view.queues, view.route) = (sorted_queues(&topic.name, &route), Some(route));
        self.follow_servers();
        self.topics[index].listers.iter().for_each(|(peer, monitor)| self.report(peer, monitor));
        true
    }

    /// Joins the group at new servers, and leaves it at those that no route has.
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
                let (leave, events, peer) = (CancellationToken::new(), self.events.clone(), peer.clone());
                let membership = Membership::new(Arc::clone(&self.member), peer.clone());
                let report = move |listing| drop(events.send(Event::Listed(peer.clone(), listing)));
                self.memberships.spawn(membership.run(notice, leave.clone(), report));
                Server { listing: None, _leave_on_drop: leave.drop_guard() }
            });
        }
    }

    /// Returns whether the members are others.
    fn set_listing(&mut self, peer: &Peer, listing: Listing) -> bool {
        let Some(server) = self.servers.get_mut(peer) else { return false };
        let (before, has_failed) = (server.members().cloned(), matches!(listing, Listing::Failed(_)));
        let is_first = server.listing.replace(listing).is_none();
        let has_changed = before.as_ref() != server.members();
        for (view, topic) in self.topics.iter().zip(&self.member.topics) {
            for (_, monitor) in view.listers.iter().filter(|(lister, _)| lister == peer) {
                self.report(peer, monitor);
                // A new member has a fresh route, and all must divide the same queues.
                if has_failed || (has_changed && !is_first) {
                    self.member.client.routes.request_refresh(&topic.name);
                }
            }
        }
        is_first || has_changed
    }

    fn report(&self, peer: &Peer, monitor: &SourceMonitor) {
        let error = match &self.servers[peer].listing {
            None => return,
            Some(Listing::Members(_) | Listing::Incomplete) => {
                monitor.positioned();
                return monitor.responded();
            }
            Some(Listing::NoSuchGroup) => ReceiveError::NoSuchGroup {
                broker: Arc::clone(&monitor.broker),
                group: Arc::clone(&self.member.group),
            },
            Some(Listing::Failed(error)) => ReceiveError::at(&monitor.broker, error.clone()),
        };
        report_failure(error, monitor, &self.member.window);
    }

    fn rebalance(&mut self) {
        let (member, mut changes) = (Arc::clone(&self.member), BTreeMap::<_, Vec<_>>::new());
        for (view, topic) in self.topics.iter_mut().zip(&member.topics) {
            let Some(share) = view.divide(&member, topic, &self.servers) else { continue };
            for queue in view.share.symmetric_difference(&share).cloned() {
                let of_broker = changes.entry(Arc::clone(queue.shared_broker())).or_default();
                of_broker.push(if share.contains(&queue) {
                    Change::Take(Claim::new(queue, Arc::clone(topic)))
                } else {
                    Change::GiveUp(queue)
                });
            }
            view.share = share;
            topic.metrics.rebalanced();
        }
        self.record_siblings();
        self.share_buffer();
        for (broker, changes) in changes {
            let keeper = self.keepers.entry(broker).or_insert_with_key(|broker| {
                let (sender, receiver) = mpsc::unbounded_channel();
                self.keeper_tasks.spawn(Keeper::new(Arc::clone(&member), Arc::clone(broker)).run(receiver));
                sender
            });
            // The keeper has ended if the member is closed.
            drop(keeper.send(changes));
        }
        member.is_divided.send_replace(
            self.topics.iter().zip(member.subscribed()).all(|(view, _)| view.divided.is_some()),
        );
    }

    fn share_buffer(&self) {
        let own: usize = self.topics.iter().map(|view| view.share.len()).sum();
        let all: usize = self.topics.iter().map(|view| view.queues.len()).sum();
        self.member.turns.queues.store(own, Relaxed);
        self.member.state().owned.values().for_each(|queue| queue.share_changed());
        // Requests that brokers hold leave room for the queues that the member may get, and for those with a backlog.
        self.member
            .window
            .set_requesters(own.max((2 * all).min(self.member.topics[0].fetcher.settings.limits.messages)));
    }

    fn record_siblings(&self) {
        let members = self.topics.iter().flat_map(|view| &view.divided).flat_map(|(members, _)| members);
        let siblings = &mut self.member.state().siblings;
        siblings.retain(|_, left| left.get_or_insert_with(Instant::now).elapsed() < LOCK_LIFE);
        siblings.extend(
            members.filter(|id| hands_over(id) && **id != self.member.id).map(|id| (id.clone(), None)),
        );
    }
}

impl TopicView {
    /// The new share, if members or queues have changed.
    fn divide(
        &mut self,
        member: &Member,
        topic: &GroupTopic,
        servers: &BTreeMap<Peer, Server>,
    ) -> Option<BTreeSet<MessageQueue>> {
        let listers = self.listers.iter().map(|(peer, _)| &servers[peer]);
        // The others may ask any broker, so the member is registered at all before it takes a queue.
        if self.divided.is_none() && listers.clone().any(|server| server.listing.is_none()) {
            return None;
        }
        let mut members = merged_members(listers.filter_map(Server::members));
        if members.is_empty() {
            members.clone_from(&self.divided.as_ref()?.0);
        }
        if self.divided.as_ref().is_some_and(|(known, queues)| (known, queues) == (&members, &self.queues)) {
            return None;
        }
        let share = share(member, &members, &self.queues)?;
        let (group, name, queues) = (&*member.group, &*topic.name, self.queues.len());
        if share.is_empty() && members.len() > queues && queues > 0 && !topic.is_retry() {
            tracing::warn!(
                group,
                topic = name,
                members = members.len(),
                queues,
                "the group has more members than the topic has queues: this one gets none"
            );
        } else {
            tracing::info!(
                group,
                topic = name,
                members = members.len(),
                queues,
                own = share.len(),
                "the queues of a topic were divided"
            );
        }
        self.divided = Some((members, self.queues.clone()));
        Some(share)
    }
}
