//! The members of one consumer group, as its servers have listed them.

use std::{collections::BTreeMap, time::Duration};

use rocketmq_transport::Peer;
use tokio::{sync::watch, time::Instant};

use crate::{cluster::requests::optional::is_unserved, error::operation::OperationError};

/// The latest member list of each server. Whoever reads a list records it here.
#[derive(Debug, Default)]
pub(crate) struct MemberLists(watch::Sender<Lists>);

/// The ids that each server has listed, and when.
pub(crate) type Lists = BTreeMap<Peer, (Instant, Vec<String>)>;

impl MemberLists {
    pub(crate) fn record(&self, server: &Peer, members: &[String]) {
        self.0.send_if_modified(|lists| {
            let servers = lists.len();
            // A server that has stopped responding must not keep a departed member in the group.
            lists.retain(|_, (at, _)| at.elapsed() < LIST_LIFE);
            let has_expired = lists.len() < servers;
            let before = lists.insert(server.clone(), (Instant::now(), members.to_vec()));
            has_expired || before.is_none_or(|(_, before)| before != members)
        });
    }

    /// Records the result of a request for the list. A server that does not serve the request counts as
    /// listing nobody, unless a list is known.
    pub(crate) fn record_result(&self, server: &Peer, result: &Result<Vec<String>, OperationError>) {
        match result {
            Ok(members) => self.record(server, members),
            Err(error) if is_unserved(error) && !self.is_known() => self.record(server, &[]),
            Err(_) => {}
        }
    }

    /// Whether any server has listed the members.
    pub(crate) fn is_known(&self) -> bool {
        !self.0.borrow().is_empty()
    }

    /// Returns the id of each member, with the server that has listed it last.
    pub(crate) fn members(&self) -> BTreeMap<String, Peer> {
        let lists = self.0.borrow();
        let mut lists = Vec::from_iter(lists.iter());
        lists.sort_by_key(|(_, (at, _))| *at);
        let members = lists.into_iter().flat_map(|(server, (_, ids))| ids.iter().map(move |id| (id, server)));
        members.map(|(id, server)| (id.clone(), server.clone())).collect()
    }

    /// Returns a receiver that is notified when a list has changed.
    pub(crate) fn changes(&self) -> watch::Receiver<Lists> {
        self.0.subscribe()
    }
}

/// How long a list counts once other servers send newer ones. Each list is read at least every 30 s.
const LIST_LIFE: Duration = Duration::from_secs(45);
