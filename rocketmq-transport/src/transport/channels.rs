//! Maps each peer to its channel, the long-lived link that owns the peer's connections. A channel is created
//! by the first request to its peer and evicted after a long time without use.

use std::{collections::HashMap, sync::Arc, time::Duration};

use arc_swap::{ArcSwap, Guard};
use tokio::time::Instant;

use crate::{
    channel::{Channel, ChannelDeps, Keeper, KeeperEnd},
    config::FailureLog,
    core::{
        budget::BudgetTree,
        failure::{RetireReason, TransportErrorKind},
        generation::PendingRequestOwner,
        pending::Counters,
        sync::Mutex,
    },
    error::TransportError,
    io::peer::{Peer, PeerHash},
    observe::usage::Usage,
};

/// Channels by peer.
pub(crate) type ChannelMap = HashMap<Peer, Arc<Channel>, PeerHash>;

/// The channels of a transport.
#[derive(Debug)]
pub(crate) struct Channels {
    pub(crate) deps: ChannelDeps,
    pub(crate) budget: BudgetTree,
    /// A copy of the map, which requests read without a shared counter or lock. It may lack new channels and
    /// hold evicted ones.
    copy: ArcSwap<ChannelMap>,
    all: Mutex<All>,
}

#[derive(Debug, Default)]
struct All {
    channels: ChannelMap,
    /// The number of map changes and lookup misses since the copy was made.
    misses: usize,
    /// The counters of evicted channels.
    evicted: Counters,
}

impl Channels {
    pub(crate) fn new(deps: ChannelDeps, budget: BudgetTree) -> Self {
        Self { deps, budget, copy: ArcSwap::default(), all: Mutex::default() }
    }

    /// The lock-free copy of the channel map.
    #[inline]
    pub(crate) fn known(&self) -> Guard<Arc<ChannelMap>> {
        self.copy.load()
    }

    /// The channel of `peer`, which is created if there is none.
    pub(crate) fn channel(self: &Arc<Self>, peer: &Peer) -> Arc<Channel> {
        let known = self.all.lock().channels.get(peer).cloned();
        let new = || Arc::new(Channel::new(peer.clone(), self.deps.clone(), self.budget.peer()));
        let channel = known.unwrap_or_else(new);
        let mut all = self.all.lock();
        // Another request may have inserted a channel in the meantime.
        let entry = all.channels.entry(peer.clone()).or_insert_with(|| Arc::clone(&channel));
        let entry = Arc::clone(entry);
        let replaced = self.count_miss(&mut all);
        drop(all);
        drop(replaced);
        self.start_keeper(&entry);
        entry
    }

    /// The channel that replaces `evicted`.
    pub(crate) fn successor(self: &Arc<Self>, evicted: &Arc<Channel>) -> Arc<Channel> {
        self.remove(evicted);
        self.channel(evicted.peer())
    }

    /// All channels.
    pub(crate) fn list(&self) -> Vec<Arc<Channel>> {
        self.all.lock().channels.values().cloned().collect()
    }

    pub(crate) fn usage(&self) -> Usage {
        let all = self.all.lock();
        let channels = Vec::from_iter(all.channels.values().cloned());
        let forgotten = all.evicted;
        drop(all);
        let peers = channels.iter().map(|channel| channel.usage()).collect();
        Usage { client: self.budget.used(), peers, forgotten }
    }

    /// The counters of all channels, including evicted ones.
    pub(crate) fn counters(&self) -> Counters {
        let all = self.all.lock();
        let (channels, mut sum) = (Vec::from_iter(all.channels.values().cloned()), all.evicted);
        drop(all);
        channels.iter().for_each(|channel| sum.add(channel.counts().counters));
        sum
    }

    /// Restarts the maintenance task (the keeper) if `channel` lacks one. A keeper is lost along with its
    /// runtime, which all keepers share, so this restarts them for every channel.
    pub(crate) fn ensure_keeper(self: &Arc<Self>, channel: &Arc<Channel>) {
        if !channel.has_keeper() {
            self.list().iter().for_each(|channel| self.start_keeper(channel));
        }
    }

    /// Logs a failed request to `peer`, unless the layer above does.
    #[cold]
    pub(crate) fn request_failed(self: &Arc<Self>, peer: &Peer, error: &TransportError) {
        let known = self.known().get(peer).cloned();
        if let Some(channel) = &known
            && matches!(error.kind(), TransportErrorKind::DeadlineExpired | TransportErrorKind::NotStarted)
        {
            channel.check_runtime();
        }
        if self.deps.config.failure_log == FailureLog::Off {
            return;
        }
        let channel = known.unwrap_or_else(|| self.channel(peer));
        if channel.log_failure(error) {
            self.ensure_keeper(&channel);
            channel.notify_keeper();
        }
    }

    /// Retires the connection `generation` of `peer`, if it is still open.
    pub(crate) fn retire(&self, peer: &Peer, generation: PendingRequestOwner, reason: RetireReason) {
        if let Some(channel) = self.existing(peer) {
            channel.retire_connection(generation, reason);
        }
    }

    pub(crate) fn close_retired(&self, peer: &Peer, generation: PendingRequestOwner) -> bool {
        self.existing(peer).is_none_or(|channel| channel.close_retired(generation))
    }

    /// Whether the connection to `peer` has to be checked before a request that must not be lost with it.
    pub(crate) fn needs_check(&self, peer: &Peer, max_silence: Duration) -> bool {
        let needs_check = |channel: &Channel| Some(channel.needs_check(max_silence, Instant::now()));
        self.of_channel(peer, needs_check).unwrap_or(false)
    }

    /// The generation of the current connection to `peer`. `None` if the next request opens another one.
    pub(crate) fn generation(&self, peer: &Peer) -> Option<PendingRequestOwner> {
        self.of_channel(peer, |channel| channel.generation(Instant::now()))
    }

    /// The highest version that `peer` has reported on the current connection.
    pub(crate) fn peer_version(&self, peer: &Peer) -> Option<i32> {
        self.of_channel(peer, |channel| channel.peer_version(Instant::now()))
    }

    /// Calls `read` with the channel for `peer`, falling back to the locked map if the copy lacks it.
    fn of_channel<T>(&self, peer: &Peer, read: impl Fn(&Channel) -> Option<T>) -> Option<T> {
        let known = self.known().get(peer).and_then(|channel| read(channel));
        known.or_else(|| read(&*self.existing(peer)?))
    }

    /// Returns the channel for `peer`, falling back to the locked map if the copy lacks it.
    pub(crate) fn existing(&self, peer: &Peer) -> Option<Arc<Channel>> {
        self.all.lock().channels.get(peer).cloned()
    }

    fn start_keeper(self: &Arc<Self>, channel: &Arc<Channel>) {
        if let Some(keeper) = Keeper::new(channel) {
            let channels = Arc::downgrade(self);
            let channel = Arc::downgrade(channel);
            // If no runtime can run the keeper, the next request starts another.
            drop(self.deps.tasks.spawn(async move {
                if keeper.run().await == KeeperEnd::Evicted
                    && let (Some(channels), Some(channel)) = (channels.upgrade(), channel.upgrade())
                {
                    channels.remove(&channel);
                }
            }));
        }
    }

    /// Removes an evicted channel, whose counters are final.
    fn remove(&self, evicted: &Arc<Channel>) {
        let counters = evicted.counts().counters;
        let mut all = self.all.lock();
        let is_here = all.channels.get(evicted.peer()).is_some_and(|channel| Arc::ptr_eq(channel, evicted));
        let removed = if is_here { all.channels.remove(evicted.peer()) } else { None };
        if removed.is_some() {
            all.evicted.add(counters);
        }
        let replaced = self.count_miss(&mut all);
        drop(all);
        drop((removed, replaced));
    }

    /// Refreshes the copy once enough misses have accumulated to amortise the cost, which keeps the cost per
    /// peer constant. Returns the old copy, to be dropped after unlocking.
    fn count_miss(&self, all: &mut All) -> Option<Arc<ChannelMap>> {
        all.misses += 1;
        if all.misses * COPIED_PER_MISS < all.channels.len() {
            return None;
        }
        all.misses = 0;
        if all.channels.capacity() / 4 > all.channels.len() {
            all.channels.shrink_to(2 * all.channels.len());
        }
        Some(self.copy.swap(Arc::new(all.channels.clone())))
    }
}

/// The average number of channels copied per miss. With up to this many peers, the copy is renewed with every
/// miss.
const COPIED_PER_MISS: usize = 16;
