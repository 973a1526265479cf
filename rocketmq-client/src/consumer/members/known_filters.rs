//! The subscriptions behind the digests in the ids of group members.
//!
//! A member's subscriptions never change, and its id has their digest. So subscriptions with that digest are
//! the member's, wherever they were found: in another member's answer, or among those that a server has
//! stored for the group. The latter also works behind the proxy, which forwards no question.

use std::collections::VecDeque;

use tokio::sync::watch;

use crate::{address::identity::digest_in, protocol::admin::read_settings::ReadSettings};

/// The most recently found subscriptions of one group.
#[derive(Debug, Default)]
pub(crate) struct KnownFilters(watch::Sender<ByDigest>);

type ByDigest = VecDeque<(u64, Vec<ReadSettings>)>;

impl KnownFilters {
    /// Adds all the subscriptions of one member.
    pub(crate) fn add(&self, settings: &[ReadSettings]) {
        let digest = ReadSettings::digest(settings);
        self.0.send_if_modified(|known| {
            let is_new = known.iter().all(|(other, _)| *other != digest);
            if is_new {
                known.push_front((digest, settings.to_vec()));
                known.truncate(MAX_DIGESTS);
            }
            is_new
        });
    }

    /// The subscriptions of the member `id`, if they are known.
    pub(super) fn of_member(&self, id: &str) -> Option<Vec<ReadSettings>> {
        let digest = digest_in(id)?;
        self.0.borrow().iter().find(|(known, _)| *known == digest).map(|(_, settings)| settings.clone())
    }

    /// Returns a receiver that is notified when subscriptions are added.
    pub(super) fn changes(&self) -> watch::Receiver<ByDigest> {
        self.0.subscribe()
    }
}

/// Far more versions of an application than run at the same time.
const MAX_DIGESTS: usize = 16;
